package services

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/outbox/outboxtest"
)

func placed(payload string) outbox.Event {
	return outbox.Event{AggregateType: "order", AggregateID: "42", Type: "OrderPlaced", Payload: []byte(payload)}
}

// write commits events in one transaction.
func (db *database) write(w *outbox.Writer, events ...outbox.Event) error {
	return pgx.BeginFunc(db.t.Context(), db.conn, func(tx pgx.Tx) error { return w.Write(db.t.Context(), tx, events...) })
}

func TestWriteText(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		text, binary, ev := newWriter(t, outbox.Config{Text: true}), newWriter(t, outbox.Config{Binary: true}), placed("<order/>")
		db.exec(text.Schema())
		bridge := db.init("outbox: [{table: outbox, topic: $}]")
		checks(t, text, db.dsn)
		checks(t, binary, db.dsn, "Config.Text")
		says(t, db.write(binary, ev), "Config.Text")
		says(t, db.write(binary, ev, ev), "Config.Text")
		says(t, db.write(newWriter(t, outbox.Config{}), ev), "Config.Text")
		must(t, errors.Join(db.write(text, ev), db.write(text, ev, ev)))
		bridge.publish()
		got := ""
		for _, r := range db.records(db.name) {
			got += string(r.Value)
		}
		equal(t, "values", got, "<order/><order/><order/>")
	})
}

func TestCheckKnowsWhoReads(t *testing.T) {
	db := newDatabase(t, newest, "")
	w, table := newWriter(t, outbox.Config{MessagePrefix: "outgoing"}), newWriter(t, outbox.Config{})
	for _, step := range [][]string{
		{"", "cannot see"},
		{", messages: {prefix: 'out*', topic: $}"},
		{", messages: {prefix: other}, ignore: {prefixes: ['out*']}", "nobody reads"},
	} {
		bridge, log := db.init("outbox: [{table: outbox}]"+step[0]), new(logbook)
		checks(t, w, db.dsn, step[1:]...)
		equal(t, "unknown", errors.Is(w.Check(t.Context(), db.conn), outbox.ErrPrefixUnknown), step[0] == "")
		must(t, errors.Join(db.write(w, placed("{}")), db.write(w, placed("{}"))))
		bridge.entry.Log = zerolog.New(log)
		bridge.publish()
		warnings := 0
		if step[0] == "" { // the other files publish the prefix, or have it in ignore
			warnings = 1
		}
		equal(t, "warnings of the bridge", strings.Count(log.String(), "look like events"), warnings)
	}
	db.exec("SELECT pg_copy_logical_replication_slot($1, $2)", db.name, db.name+"_retain")
	db.waitFor("SELECT (NOT active)::text FROM pg_replication_slots WHERE slot_name = current_database()")
	db.exec("SELECT pg_drop_replication_slot($1)", db.name)
	checks(t, table, db.dsn, noSlot)
	db.exec("ALTER PUBLICATION walferry SET TABLE outbox WHERE (type = 'Other')")
	checks(t, table, db.dsn, unpublished, noSlot)
}

// A table that is in the publication is still not read, unless walferry's configuration names it.
func TestCheckKnowsWhichTablesAreRead(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		w, messages := newWriter(t, outbox.Config{Table: "billing.outbox"}), newWriter(t, outbox.Config{MessagePrefix: "m"})
		db.exec("CREATE SCHEMA billing; CREATE PUBLICATION walferry FOR ALL TABLES;" + w.Schema())
		db.exec(newWriter(t, outbox.Config{Table: "outbox"}).Schema()) // init creates no table beside one of its name
		const unread = `nobody reads the events: no publication names the table "billing.outbox"`
		for _, step := range [][]string{
			{"messages: {prefix: m}", unread},
			{"outbox: [{table: outbox}], messages: {prefix: m}", unread},
			{"outbox: [{table: '*.outbox'}], messages: {prefix: m}"},
			{"outbox: [{table: outbox}, {table: billing.outbox}], messages: {prefix: m}"},
		} {
			db.init(step[0])
			checks(t, w, db.dsn, step[1:]...)
			checks(t, messages, db.dsn)
		}
		other := newWriter(t, outbox.Config{Table: "other"})
		db.exec(other.Schema())
		checks(t, other, db.dsn, `names the table "public.other"`)
		// Nothing shows what this slot reads, as with a walferry that does not own its publication.
		db.exec("SELECT pg_copy_logical_replication_slot($1, $2)", db.name, db.name+"_other")
		checks(t, other, db.dsn)
		checks(t, newWriter(t, outbox.Config{Table: "other", Slot: db.name}), db.dsn, `names the table "public.other"`)
	})
}

// Payloads grow until Write refuses one. The bridge publishes all before it, and the last is not far from the limit.
func TestWriteCountsWhatTheRecordGains(t *testing.T) {
	const limit = 16 << 10
	ones := func(n int) string { return "[" + strings.Repeat("1,", n) + "1]" }
	quotes := func(n int) string { return strings.Repeat("\"\n", n) }
	cases := []struct {
		column  string
		cfg     outbox.Config
		payload func(int) string
	}{
		{"json", outbox.Config{Format: "payload"}, ones},
		{"jsonb", outbox.Config{Format: "payload"}, ones},
		{"document", outbox.Config{Format: "payload"}, func(n int) string { return fmt.Sprint("1e", n) }},
		{"jsonb", outbox.Config{Format: "cloudevents_binary"}, ones},
		{"bytea", outbox.Config{Format: "envelope", Binary: true}, quotes},
		{"text", outbox.Config{Format: "cloudevents_structured", Text: true}, quotes},
	}
	onPostgres(t, func(t *testing.T, db *database) {
		db.exec("CREATE DOMAIN document AS jsonb")
		var sources []string
		for i, c := range cases {
			db.exec(fmt.Sprintf("CREATE TABLE t%d (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload %s)", i, c.column))
			sources = append(sources, fmt.Sprintf("{table: t%d, topic: $.%[1]d, format: %s, headers: {eventType: type}}", i, c.cfg.Format))
		}
		bridge := db.init("outbox: ["+strings.Join(sources, ", ")+"]", fmt.Sprint("max_record: ", limit))
		for i, c := range cases {
			c.cfg.Table, c.cfg.MaxRecord = fmt.Sprint("t", i), limit
			for n, step := 0, limit; step > 0; step /= 2 {
				if err := db.write(newWriter(t, c.cfg), placed("{}"), placed(c.payload(n+step))); err != nil {
					says(t, err, "Config.MaxRecord allows")
				} else {
					n += step
				}
			}
		}
		bridge.publish()
		for i, c := range cases {
			records := db.records(fmt.Sprint(db.name, ".", i))
			if got := len(records[len(records)-1].Value); got < limit-1200 {
				t.Errorf("%s as %s: the largest value has %d bytes, want about %d", c.column, c.cfg.Format, got, limit)
			}
		}
	})
}

func TestWriteToTablesOfOtherShapes(t *testing.T) {
	const tenant = "0199c2b0-7c2e-7000-8000-000000000001"
	onPostgres(t, func(t *testing.T, db *database) {
		cfg := outbox.Config{
			Columns: map[string]string{"type": "", "payload": "Body"}, AllowNullKey: true, Headers: []string{"tenant", "meta", "version"},
			Topic: db.name + ".{table.schema}.{aggregatetype}.v{version}",
		}
		w, byType := newWriter(t, cfg), newWriter(t, outbox.Config{MessagePrefix: "m", Topic: "{type}", AllowNullKey: true})
		db.exec(w.Schema() + "; ALTER TABLE outbox ALTER tenant TYPE uuid USING NULL, ALTER meta TYPE jsonb USING NULL, ALTER version TYPE int USING NULL")
		bridge := db.init("outbox: [{table: outbox, topic: '" + cfg.Topic + "', allow_null_key: true, columns: {payload: Body, headers: meta}, " +
			"headers: {tenant: tenant}}], messages: {prefix: m, topic: '{type}', allow_null_key: true}")
		checks(t, w, db.dsn)
		ev := outbox.Event{AggregateType: "order", Payload: []byte("{}"), Headers: map[string]string{"tenant": tenant, "meta": `{"a": "b"}`, "version": "2"}}
		for _, mode := range []string{"cache_statement", "exec", "simple_protocol"} {
			other := &database{t: t, conn: connect(t, db.dsn+"&default_query_exec_mode="+mode)}
			must(t, errors.Join(other.write(w, ev), other.write(w, ev, ev)))
		}
		tx, err := openSQL(t, db.dsn).Begin()
		must(t, err)
		must(t, errors.Join(w.WriteSQL(t.Context(), tx, ev), w.WriteSQL(t.Context(), tx, ev, ev), tx.Commit()))
		must(t, db.write(byType, outbox.Event{AggregateType: "order", Type: db.name}))
		says(t, db.write(byType, outbox.Event{AggregateType: "order", Type: "a b"}), "type does not make a legal topic name")
		ev.Headers["tenant"] = "secret"
		equal(t, "error", fmt.Sprint(db.write(w, ev)), "outbox: write events: a value does not fit the type of its column (SQLSTATE 22P02)")
		delete(ev.Headers, "version")
		says(t, db.write(w, ev), "version is empty, and Config.Topic needs it")
		bridge.publish()
		records := db.records(db.name + ".public.order.v2")
		equal(t, "records", len(records), 12)
		for _, r := range records {
			equal(t, "record", fmt.Sprintf("%v %s %s", r.Key == nil, header(r, "tenant"), header(r, "a")), "true "+tenant+" b")
		}
		equal(t, "the message has no key", db.records(db.name)[0].Key == nil, true)
	})
}

// What a test sees without a broker is what the bridge publishes.
func TestWrittenIsWhatIsPublished(t *testing.T) {
	db := newDatabase(t, newest, "")
	w := newWriter(t, outbox.Config{Binary: true, Topic: db.name + ".{aggregatetype}", Headers: []string{"tenant"}})
	db.exec(w.Schema())
	must(t, db.write(w, placed("earlier")))
	bridge := db.init("outbox: [{table: outbox, topic: '$.{aggregatetype}', headers: {eventType: type, tenant: tenant}}]", "position_header: ''")
	tombstone := outbox.Event{AggregateType: "order", AggregateID: "1", Type: "Gone", Headers: map[string]string{"tenant": "acme"}}
	var recorded, published []outbox.Record
	written := outboxtest.Written(t, w, db.conn, func() {
		for _, commit := range []bool{true, false, true} {
			inner, err := db.conn.Begin(t.Context())
			must(t, err)
			tx := &outboxtest.Tx{Tx: inner}
			must(t, w.Write(t.Context(), tx, placed("\x00\xff"), tombstone, placed("")))
			if commit {
				must(t, tx.Commit(t.Context()))
			}
			_ = tx.Rollback(t.Context())
			recorded = append(recorded, tx.Records...)
		}
	})
	bridge.publish()
	for _, r := range db.records(db.name + ".order") {
		published = append(published, outbox.Record{Topic: r.Topic, Key: r.Key, Value: r.Value, Headers: consume.Message(r).Headers})
	}
	equal(t, "records", len(published), 6)
	equal(t, "Written", fmt.Sprintf("%#v", written), fmt.Sprintf("%#v", published))
	equal(t, "Tx", fmt.Sprintf("%#v", recorded), fmt.Sprintf("%#v", published))
}
