package services

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // database/sql's driver pgx
	_ "github.com/lib/pq"              // and postgres
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/outbox"
)

func newWriter(t testing.TB, cfg outbox.Config) *outbox.Writer {
	t.Helper()
	w, err := outbox.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// headers is a configuration of walferry and the Config.Headers that belongs to it.
const headers = "headers: {eventType: type, traceparent: traceparent, tenant: tenant id}"

var headerColumns = []string{"tenant id", "traceparent"}

// awkward are payloads that a table and a message could publish differently.
var awkward = []string{
	`{"total": 99.5}`, " {\"spaces\":  [1,\t2] }\n", `"text"`, `""`, `12.50`, `null`, `true`, `[]`, `{"a":1,"a":2}`, `"<\u00e9\ud83d\ude00\\\"'>"`,
	`{"nul": "\u0000"}`, `{"half": "\ud800"}`, `{"é😀": "{\"}\\"}`, `["NULL", null, "{}", "\\x00"]`,
}

func awkwardEvents(key string) (events []outbox.Event) {
	for i, payload := range awkward {
		ev := outbox.Event{ID: outbox.NewID(), AggregateType: "order", AggregateID: key, Type: fmt.Sprintf(`T"\ '%d`, i), Payload: []byte(payload)}
		if i%2 == 0 {
			ev.Headers = map[string]string{"tenant id": `é"\ {,}'`}
		}
		events = append(events, ev)
	}
	return events
}

// Events come out of walferry with their key, ID, payload and headers, and in order, whichever way they were written.
func TestWrite(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		bridge := db.init("outbox: [{table: outbox, topic: '$.{aggregatetype}', " + headers + "}], " +
			"messages: {prefix: outbox, topic: '$.message.{aggregatetype}', " + headers + "}")
		fromContext := func(context.Context) map[string]string {
			return map[string]string{"traceparent": "00-trace", "baggage": "has no column", "tenant id": "of the context"}
		}
		var want []outbox.Event
		for _, mode := range []struct {
			cfg   outbox.Config
			topic string
		}{
			{outbox.Config{Topic: db.name + ".{aggregatetype}"}, db.name + ".order"},
			{outbox.Config{Topic: db.name + ".message.{aggregatetype}", MessagePrefix: "outbox"}, db.name + ".message.order"},
		} {
			mode.cfg.Headers, mode.cfg.FromContext = headerColumns, fromContext
			want = writeInEveryWay(t, db, newWriter(t, mode.cfg))
			bridge.publish()
			got := db.records(mode.topic)
			if len(got) != len(want) {
				t.Fatalf("%s has %d records, want %d", mode.topic, len(got), len(want))
			}
			for i := range want {
				compare(t, got[i], &want[i])
			}
		}
	})
}

// The events of one call are one WAL record, unless walferry could not hold that in memory.
func TestOneMessageForMany(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		bridge := db.init("messages: {prefix: outbox, topic: '$.{aggregatetype}'}")
		w := newWriter(t, outbox.Config{MessagePrefix: "outbox", Binary: true})
		conn, err := pgx.Connect(t.Context(), db.dsn)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		var want []outbox.Event
		for _, size := range []int{10, 500_000} {
			events := make([]outbox.Event, 11)
			for i := range events {
				events[i] = outbox.Event{AggregateType: "order", AggregateID: "k", Type: "T", Payload: slices.Repeat([]byte{byte(-i)}, size)}
			}
			events[10].Payload = nil
			if err := pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error { return w.Write(t.Context(), tx, events...) }); err != nil {
				t.Fatal(err)
			}
			want = append(want, events...)
		}
		var messages int
		err = conn.QueryRow(t.Context(), `SELECT count(*) FROM pg_replication_slots, pg_publication,
			pg_logical_slot_peek_binary_changes(slot_name, NULL, NULL, 'proto_version', '1', 'publication_names', pubname::text, 'messages', 'true')
			WHERE database = current_database() AND position('outbox' IN data) = 11`).Scan(&messages)
		if err != nil || messages != 1+5 {
			t.Errorf("%d messages: %v", messages, err)
		}
		bridge.publish()
		same := func(r *kgo.Record, ev outbox.Event) bool {
			return bytes.Equal(r.Value, ev.Payload) && (r.Value == nil) == (ev.Payload == nil)
		}
		if got := db.records(db.name + ".order"); !slices.EqualFunc(got, want, same) {
			t.Errorf("the %d records are not the %d events", len(got), len(want))
		}
	})
}

func compare(t *testing.T, got *kgo.Record, want *outbox.Event) {
	t.Helper()
	found := map[string]string{}
	for _, h := range got.Headers {
		found[h.Key] = string(h.Value)
	}
	delete(found, "walferry-position")
	tenant := "of the context"
	if own, ok := want.Headers["tenant id"]; ok {
		tenant = own
	}
	headers := map[string]string{"id": want.ID.String(), "eventType": want.Type, "traceparent": "00-trace", "tenant": tenant}
	if string(got.Key) != want.AggregateID || string(got.Value) != string(want.Payload) || !reflect.DeepEqual(found, headers) {
		t.Errorf("record %s %q %v, want %s %q %v", got.Key, got.Value, found, want.AggregateID, want.Payload, headers)
	}
}

// writeInEveryWay returns the events that it has committed.
func writeInEveryWay(t *testing.T, db *database, w *outbox.Writer) (all []outbox.Event) {
	t.Helper()
	ctx := t.Context()
	next := func() []outbox.Event {
		events := awkwardEvents(fmt.Sprint("key ", len(all)))
		all = append(all, events...)
		return events
	}
	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		cfg, err := pgx.ParseConfig(db.dsn)
		if err != nil {
			t.Fatal(err)
		}
		cfg.DefaultQueryExecMode = mode
		conn, err := pgx.ConnectConfig(ctx, cfg)
		if err != nil {
			t.Fatal(err)
		}
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			for _, ev := range next() {
				if err := w.Write(ctx, tx, ev); err != nil {
					return err
				}
			}
			return w.Write(ctx, tx, next()...)
		})
		if err != nil {
			t.Fatalf("pgx, %s: %v", mode, err)
		}
		batch := &pgx.Batch{}
		if err := errors.Join(w.Queue(ctx, batch, next()...), w.Queue(ctx, batch), w.Queue(ctx, batch, next()...)); err != nil {
			t.Fatal(err)
		}
		if err := conn.SendBatch(ctx, batch).Close(); err != nil {
			t.Fatalf("a batch, %s: %v", mode, err)
		}
		conn.Close(ctx)
	}
	for _, driver := range []string{"pgx", "postgres"} {
		pool, err := sql.Open(driver, db.dsn)
		if err != nil {
			t.Fatal(err)
		}
		defer pool.Close()
		tx, err := pool.BeginTx(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, ev := range next() {
			err = errors.Join(err, w.WriteSQL(ctx, tx, ev))
		}
		if err := errors.Join(err, w.WriteSQL(ctx, tx, next()...), tx.Commit()); err != nil {
			t.Fatalf("database/sql with %s: %v", driver, err)
		}
	}
	return all
}

// Payloads of any bytes, and tombstones.
func TestWriteBinary(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		w := newWriter(t, outbox.Config{Binary: true, Topic: db.name + ".{aggregatetype}"})
		db.exec(w.Schema())
		bridge := db.init("outbox: [{table: outbox, topic: '$.{aggregatetype}'}]")
		payloads := [][]byte{{}, {0, 1, 0xff, '\\', '"'}, nil, []byte("{}")}
		var events []outbox.Event
		for _, payload := range payloads {
			events = append(events, outbox.Event{AggregateType: "order", AggregateID: "1", Type: "T", Payload: payload})
		}
		err := pgx.BeginFunc(t.Context(), db.conn, func(tx pgx.Tx) error {
			return errors.Join(w.Write(t.Context(), tx, events...), w.Write(t.Context(), tx, events[1]), w.Write(t.Context(), tx, events[2]))
		})
		if err != nil {
			t.Fatal(err)
		}
		bridge.publish()
		for i, r := range db.records(db.name + ".order") {
			if want := append(payloads, payloads[1], payloads[2])[i]; string(r.Value) != string(want) || (r.Value == nil) != (want == nil) {
				t.Errorf("record %d is %q, want %q", i, r.Value, want)
			}
		}
	})
}

// A message keeps characters that the database's encoding does not have. A table cannot.
func TestWriteInLatin1(t *testing.T) {
	db := newDatabase(t, newest, "ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0")
	bridge := db.init("messages: {prefix: outbox, topic: '$.{aggregatetype}'}")
	w := newWriter(t, outbox.Config{MessagePrefix: "outbox", Topic: db.name + ".{aggregatetype}"})
	events := []outbox.Event{{AggregateType: "order", AggregateID: "é€", Type: "T", Payload: []byte(`"é€"`)}}
	events = append(events, events[0])
	err := pgx.BeginFunc(t.Context(), db.conn, func(tx pgx.Tx) error {
		return errors.Join(w.Write(t.Context(), tx, events[0]), w.Write(t.Context(), tx, events...))
	})
	if err != nil {
		t.Fatal(err)
	}
	bridge.publish()
	got := db.records(db.name + ".order")
	for _, r := range got {
		if string(r.Key) != "é€" || string(r.Value) != `"é€"` {
			t.Errorf("record %q %q", r.Key, r.Value)
		}
	}
	if len(got) != 3 {
		t.Errorf("%d records, want 3", len(got))
	}
}

// What the package rejects is what walferry would halt before: a topic that cannot be, and a record that is too large.
func TestChecksAreThoseOfWalferry(t *testing.T) {
	accepts := func(cfg outbox.Config, ev outbox.Event) error {
		return newWriter(t, cfg).Queue(t.Context(), &pgx.Batch{}, ev)
	}
	for _, name := range []string{"order", ".", "..", "...", "__order", "_", "a b", "é", "{aggregatetype}", strings.Repeat("a", 249), strings.Repeat("a", 250)} {
		err := accepts(outbox.Config{Topic: "{aggregatetype}"}, outbox.Event{AggregateType: name, AggregateID: "1", Type: "T"})
		if reason := route.IllegalTopic(name); (reason == "") != (err == nil) || err != nil && !strings.HasSuffix(err.Error(), reason) {
			t.Errorf("topic %s: the package says %v, walferry %q", name, err, reason)
		}
	}
	for key, sink := range map[string]config.Sink{"nats": {NATS: config.NATS{URL: "set"}}, "rabbitmq": {RabbitMQ: config.RabbitMQ{URL: "set"}}} {
		for _, name := range []string{"ada@example.com", "a b", "a\tb", "$JS.x", "_INBOX.x", "__x", "a.*", "a>", strings.Repeat("é", 127), strings.Repeat("é", 128)} {
			err := accepts(outbox.Config{Topic: "{aggregatetype}", Sink: key}, outbox.Event{AggregateType: name, AggregateID: "1", Type: "T"})
			if reason := config.IllegalTopic(sink, name); (reason == "") != (err == nil) {
				t.Errorf("topic %q for %s: the package says %v, walferry %q", name, key, err, reason)
			}
		}
	}
	ev := outbox.Event{ID: outbox.NewID(), AggregateType: "order", AggregateID: "é", Type: "T", Payload: []byte(`{"a": 1}`)}
	row := &decode.Event{ID: []byte(ev.ID.String()), AggregateType: []byte("order"), AggregateID: []byte("é"), Payload: ev.Payload}
	row.Headers = []decode.Header{{Key: "eventType", Value: []byte("T")}}
	for limit, want := range map[int]bool{36 + 2 + 1 + 8: true, 36 + 2 + 1 + 7: false} {
		router := route.New(route.Config{Sources: []route.Source{{Topic: route.MustTemplate("a")}}, MaxRecord: limit})
		ours, theirs := accepts(outbox.Config{MaxRecord: limit}, ev), router.Fill(t.Context(), &route.Message{}, row)
		if (ours == nil) != want || (theirs == nil) != want {
			t.Errorf("limit %d: the package says %v, walferry %v", limit, ours, theirs)
		}
	}
}

// An event cannot go through a pool or a connection instead of the transaction, because that does not compile.
func TestWriteOnlyInATransaction(t *testing.T) {
	write, writeSQL := reflect.TypeOf((*outbox.Writer).Write).In(2), reflect.TypeOf((*outbox.Writer).WriteSQL).In(2)
	if !reflect.TypeFor[*pgxpool.Tx]().AssignableTo(write) || !reflect.TypeFor[*sql.Tx]().AssignableTo(writeSQL) {
		t.Error("a transaction is not accepted")
	}
	for _, other := range []reflect.Type{
		reflect.TypeFor[*pgxpool.Pool](), reflect.TypeFor[*pgxpool.Conn](), reflect.TypeFor[*pgx.Conn](), reflect.TypeFor[*sql.DB](), reflect.TypeFor[*sql.Conn](),
	} {
		if other.AssignableTo(write) || other.AssignableTo(writeSQL) {
			t.Errorf("%s is accepted", other)
		}
	}
}

// deaf breaks a connection when the server answers a COMMIT.
type deaf struct {
	net.Conn
	committing atomic.Bool
}

func (c *deaf) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "commit") {
		c.committing.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *deaf) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.committing.Load() {
		return 0, net.ErrClosed
	}
	return n, err
}

// The connection breaks at COMMIT, and the caller tries again with the same ID. The event is there once.
func TestAnotherAttemptWithTheSameID(t *testing.T) {
	db := newDatabase(t, newest, "")
	w := newWriter(t, outbox.Config{})
	db.exec(w.Schema())
	ev := outbox.Event{ID: outbox.NewID(), AggregateType: "order", AggregateID: "1", Type: "T", Payload: []byte("{}")}
	place := func(conn *pgx.Conn) error {
		return pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error { return w.Write(t.Context(), tx, ev) })
	}
	cfg, err := pgx.ParseConfig(db.dsn)
	if err != nil {
		t.Fatal(err)
	}
	cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		return &deaf{Conn: conn}, err
	}
	broken, err := pgx.ConnectConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := place(broken); err == nil {
		t.Fatal("the COMMIT was answered")
	}
	var refused *pgconn.PgError
	if err := place(db.conn); !errors.As(err, &refused) || refused.Code != "23505" {
		t.Errorf("the second attempt: %v, want SQLSTATE 23505", err)
	}
	if n := db.query("SELECT count(*)::text FROM outbox"); n != "1" {
		t.Errorf("%s events, want 1", n)
	}
}

// Events of a transaction that rolls back are not published, of a table or as messages.
func TestWriteIsRolledBack(t *testing.T) {
	db := newDatabase(t, newest, "")
	bridge := db.init("outbox: [{table: outbox, topic: '$.{aggregatetype}'}], messages: {prefix: outbox, topic: '$.{aggregatetype}'}")
	writers := []*outbox.Writer{newWriter(t, outbox.Config{}), newWriter(t, outbox.Config{MessagePrefix: "outbox"})}
	for _, w := range writers {
		checks(t, w, db.dsn) // and writes nothing
	}
	for _, key := range []string{"rolled back", "committed"} {
		tx, err := db.conn.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		ev := outbox.Event{AggregateType: "order", AggregateID: key, Type: "T", Payload: []byte("{}")}
		for _, w := range writers {
			err = errors.Join(err, w.Write(t.Context(), tx, ev), w.Write(t.Context(), tx, ev, ev))
		}
		end := tx.Rollback
		if key == "committed" {
			end = tx.Commit
		}
		if err := errors.Join(err, end(t.Context())); err != nil {
			t.Fatal(err)
		}
	}
	bridge.publish()
	got := db.records(db.name + ".order")
	for _, r := range got {
		if string(r.Key) != "committed" {
			t.Errorf("an event that was %s is published", r.Key)
		}
	}
	if len(got) != 6 {
		t.Errorf("%d records, want 6", len(got))
	}
}

// A batch is atomic without BEGIN: if the change of the data fails, the event is not written.
func TestABatchIsATransaction(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		w := newWriter(t, outbox.Config{})
		db.exec(w.Schema())
		db.exec("CREATE TABLE orders (id int PRIMARY KEY)")
		for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
			cfg := db.conn.Config()
			cfg.DefaultQueryExecMode = mode
			conn, err := pgx.ConnectConfig(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			batch := &pgx.Batch{}
			err = w.Queue(t.Context(), batch, outbox.Event{AggregateType: "order", AggregateID: "1", Type: "T", Payload: []byte("{}")})
			if err != nil {
				t.Fatal(err)
			}
			batch.Queue("INSERT INTO orders SELECT 1 FROM generate_series(1, 2)")
			if err := conn.SendBatch(t.Context(), batch).Close(); err == nil {
				t.Error("an order was inserted twice")
			}
			conn.Close(t.Context())
			if n := db.query("SELECT count(*)::text FROM outbox"); n != "0" {
				t.Errorf("%s: %s events of a batch that failed", mode, n)
			}
		}
	})
}

// Errors of Postgres that quote data do so in parts that the text leaves out.
func TestErrorsHaveNoData(t *testing.T) {
	db := newDatabase(t, newest, "")
	w := newWriter(t, outbox.Config{})
	db.exec(w.Schema())
	db.exec("ALTER TABLE outbox ALTER payload TYPE jsonb, ALTER type TYPE varchar(8), ADD CHECK (aggregateid <> 'secret')")
	for _, ev := range []outbox.Event{
		{AggregateID: "1", Type: "T", Payload: []byte(`{"secret": "\u0000"}`)},
		{AggregateID: "1", Type: "T", Payload: []byte(`{"secret": 1e999999}`)},
		{AggregateID: "1", Type: "T", Payload: []byte(`{"secret": "\ud800"}`)},
		{AggregateID: "1", Type: "very secret", Payload: []byte("{}")},
		{AggregateID: "secret", Type: "T", Payload: []byte("{}")},
	} {
		ev.AggregateType = "order"
		for _, events := range [][]outbox.Event{{ev}, {ev, ev}} {
			err := pgx.BeginFunc(t.Context(), db.conn, func(tx pgx.Tx) error { return w.Write(t.Context(), tx, events...) })
			if err == nil || strings.Contains(err.Error(), "secret") {
				t.Errorf("%q: %v", ev.Payload, err)
			}
		}
	}
}

// The examples of the package run on a real server.
func TestExamples(t *testing.T) {
	db := newDatabase(t, newest, "")
	db.init("outbox: [{table: outbox}]")
	db.exec("CREATE TABLE orders (id bigint PRIMARY KEY, total numeric)")
	cmd := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-v", "-run", "^Example", ".")
	cmd.Dir = filepath.Join("..", "..", "outbox")
	cmd.Env = append(os.Environ(), "WALFERRY_TEST_EXAMPLES=1", "DSN="+db.dsn)
	output, err := cmd.CombinedOutput()
	if n := strings.Count(string(output), "--- PASS: Example"); err != nil || n < 7 {
		t.Errorf("%d examples ran: %v\n%s", n, err, output)
	}
}
