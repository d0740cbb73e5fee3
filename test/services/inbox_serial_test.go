package services

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/internal/testkit/site"
)

func serialEvent(id any, data string) event.Message {
	headers := map[string]string{"id": fmt.Sprint(id), "eventType": "Placed"}
	return event.Message{Key: []byte("1"), Value: []byte(data), Headers: headers}
}

// inboxUsers returns each way to put a handler behind the inbox. Its name is its consumer.
func inboxUsers(pool *pgxpool.Pool) map[string]func(context.Context, []*kgo.Record) error {
	note := func(ctx context.Context, tx pgx.Tx, consumer string, key []byte) error {
		return effectOf(ctx, consumer, string(key))(tx)
	}
	oneByOne := func(handle consume.Handler) func(context.Context, []*kgo.Record) error {
		return func(ctx context.Context, records []*kgo.Record) error {
			for _, r := range records {
				if err := handle(ctx, r); err != nil {
					return err
				}
			}
			return nil
		}
	}
	one := subscribe.WithInbox(box.For(pool, "one"), func(ctx context.Context, tx pgx.Tx, m event.Message) error {
		return note(ctx, tx, "one", m.Key)
	})
	batch := subscribe.WithInboxBatch(box.ForBatch(pool, "batch"), func(ctx context.Context, tx pgx.Tx, all []event.Message) error {
		for _, m := range all {
			if err := note(ctx, tx, "batch", m.Key); err != nil {
				return err
			}
		}
		return nil
	})
	var router consume.Router
	router.On("Placed", subscribe.JSON(subscribe.Once(box.For(pool, "once"), func(ctx context.Context, tx pgx.Tx, e event.Event, _ any) error {
		return note(ctx, tx, "once", e.Key)
	})))
	return map[string]func(context.Context, []*kgo.Record) error{
		"once": oneByOne(router.Handle),
		"one":  oneByOne(func(ctx context.Context, r *kgo.Record) error { return one(ctx, consume.Message(r)) }),
		"batch": func(ctx context.Context, records []*kgo.Record) error {
			var messages []event.Message
			for _, r := range records {
				messages = append(messages, consume.Message(r))
			}
			return batch(ctx, messages)
		},
		"record": oneByOne(consume.WithInbox(box.For(pool, "record"), func(ctx context.Context, tx pgx.Tx, r *kgo.Record) error {
			return note(ctx, tx, "record", r.Key)
		})),
		"records": consume.WithInboxBatch(box.ForBatch(pool, "records"), func(ctx context.Context, tx pgx.Tx, all []*kgo.Record) error {
			for _, r := range all {
				if err := note(ctx, tx, "records", r.Key); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// Two tables count from 1, and one of them starts again. Each event takes effect once, also after a replay from the tables.
func TestSerialIDsOfTwoTables(t *testing.T) {
	t.Parallel()
	formats := map[string]string{
		"payload":     "headers: {eventType: type}, topic: $.all",
		"envelope":    "format: envelope, topic: $.all",
		"cloudevents": "format: cloudevents_structured, topic: $.all",
		"debezium": "debezium: {runtime: server, topic.prefix: p, route.topic.replacement: $.all, " +
			"table.fields.additional.placement: 'type:header:eventType'}",
	}
	for name, options := range formats {
		t.Run(name, func(t *testing.T) {
			db := newDatabase(t, newest, "")
			users := inboxUsers(newInbox(t, db))
			for _, table := range []string{"orders", "payments"} {
				db.exec("CREATE TABLE " + table + " (id bigserial PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb)")
			}
			sources := fmt.Sprintf("outbox: [{table: orders, %s}, {table: payments, %[1]s}]", options)
			bridge := db.init(sources)
			write := func(table, kind string, n int) {
				db.exec("INSERT INTO "+table+` (aggregatetype, aggregateid, type, payload)
					SELECT 'a', n, 'Placed', json_build_object($1::text, n) FROM generate_series(1, $2) n`, kind, n)
				bridge.publish()
			}
			check := func(what string, records []*kgo.Record, want int) {
				for name, handle := range users {
					must(t, handle(t.Context(), records))
					equal(t, what+", by "+name, db.query("SELECT count(*)::text FROM effects WHERE consumer = $1", name), fmt.Sprint(want))
				}
			}
			write("orders", "order", 20)
			write("payments", "payment", 25)
			check("effects of two tables", db.records(db.name+".all"), 45)

			db.exec("TRUNCATE orders RESTART IDENTITY")
			write("orders", "another order", 10)
			check("effects after a restart of the IDs and a redelivery", db.records(db.name+".all"), 55)

			replayFromTables(t, db, sources)
			replayed := db.records("replay." + db.name + ".all")
			equal(t, "replayed events", len(replayed), 35)
			check("effects after a replay", replayed, 55)
		})
	}
}

// replayFromTables runs the command of that name, with the sources of [database.init].
func replayFromTables(t *testing.T, db *database, sources string) {
	brokers, _ := kafka()
	file := filepath.Join(t.TempDir(), "walferry.yaml")
	text := fmt.Sprintf("{databases: [{name: %s, dsn: '%s', slot: %[1]s, publication: walferry, %[3]s}], kafka: {brokers: '%s', topics: {partitions: 1}}}",
		db.name, db.dsn, strings.ReplaceAll(sources, "$", db.name), brokers)
	must(t, os.WriteFile(file, []byte(text), 0o600))
	replay := site.Launch(t, exec.Command(site.Binary(t), "replay", "--from-table", "-c", file), io.Discard)
	if replay.Wait() != 0 {
		t.Fatal(replay.Output())
	}
}

// withKey reports whether the event is new.
func withKey(t *testing.T, pool *pgxpool.Pool, m event.Message) bool {
	t.Helper()
	fresh, err := box.Handle(t.Context(), pool, "billing", m.InboxKey(), work(t, "billing", string(m.Value)))
	must(t, err)
	return fresh
}

// Programs that know only the ID share the table with those that pass the key, in any collation.
func TestSerialIDsWithoutTheirHash(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		db.exec("CREATE COLLATION numbers (provider = icu, locale = 'da-u-ka-shifted-kn-true')")
		for _, collation := range []string{`"C"`, `"default"`, `"en-x-icu"`, "numbers"} {
			db.exec("TRUNCATE inbox; ALTER TABLE inbox ALTER id TYPE text COLLATE " + collation)
			handle(t, pool, "billing", "4", true)
			for _, neighbour := range []int{3, 5, 40, 41, -4} {
				equal(t, "a neighbour is new", withKey(t, pool, serialEvent(neighbour, "a")), true)
			}
			for _, id := range []string{"4", `"4"`, `{"schema":{"type":"int64","optional":false},"payload":4}`} {
				equal(t, "an event is new whose ID was handled", withKey(t, pool, serialEvent(id, "a")), false)
			}
			handle(t, pool, "billing", "5", false)
			for i := range 50 {
				equal(t, "another event with a known ID is new", withKey(t, pool, serialEvent(i+100, "a")) && withKey(t, pool, serialEvent(i+100, "b")), true)
			}
			equal(t, "an event is new once its ID is wrapped", withKey(t, pool, serialEvent(`"5"`, "a")), false)
			for _, lookalike := range []string{"a#h0123456789abcdef", "4#h0123456789abcdeX", "#h0123456789abcdef"} {
				handle(t, pool, "billing", lookalike, true)
				handle(t, pool, "billing", lookalike, false)
			}
		}
	})
}

// Events with the same ID arrive together, and twice each.
func TestSerialIDsAtTheSameTime(t *testing.T) {
	for _, isolation := range []string{"read committed", "repeatable read", "serializable"} {
		t.Run(isolation, func(t *testing.T) {
			db := newDatabase(t, newest, "")
			db.exec(fmt.Sprintf("ALTER DATABASE %s SET default_transaction_isolation = '%s'", db.name, isolation))
			pool := newInbox(t, db)
			for id := range 100 {
				var together sync.WaitGroup
				for _, data := range []string{"order", "payment", "order", "payment"} {
					together.Go(func() {
						key := serialEvent(id, data).InboxKey()
						if _, err := box.Handle(t.Context(), pool, "billing", key, work(t, "billing", key)); err != nil {
							t.Error(err)
						}
					})
				}
				together.Wait()
			}
			equal(t, "effects and events", db.query("SELECT count(*) || ' ' || count(DISTINCT id) FROM effects"), "200 200")
		})
	}
}

// An ID that is left without its keys would hide the next event that has it.
func TestSerialIDsExpireWithTheirKeys(t *testing.T) {
	db := newDatabase(t, newest, "")
	pool := newInbox(t, db)
	maintain := func() int64 {
		removed, err := box.Maintain(t.Context(), pool, 24*time.Hour)
		must(t, err)
		return removed
	}
	const age = "UPDATE inbox SET handled_at = handled_at - interval '18 hours'"
	withKey(t, pool, serialEvent(1, "order"))
	db.exec(age)
	withKey(t, pool, serialEvent(1, "payment"))
	db.exec(age)
	equal(t, "removed rows", maintain(), 2)
	equal(t, "the later event is new again", withKey(t, pool, serialEvent(1, "payment")), false)
	db.exec(age)
	maintain()
	equal(t, "a third event is new", withKey(t, pool, serialEvent(1, "refund")), true)

	// The ID is far behind its key in the table, and the step that reaches it fails.
	db.exec(`TRUNCATE inbox; INSERT INTO inbox VALUES ('billing', '` + serialEvent(2, "order").InboxKey() + `', '2020-01-01');
		INSERT INTO inbox SELECT 'other', gen_random_uuid() FROM generate_series(1, 5000);
		INSERT INTO inbox VALUES ('billing', '2', '2020-01-01'), ('stuck', 'stuck', '2020-01-01');
		CREATE TABLE pin (consumer text, id text COLLATE "C", FOREIGN KEY (consumer, id) REFERENCES inbox);
		INSERT INTO pin VALUES ('stuck', 'stuck')`)
	_, err := box.Maintain(t.Context(), pool, 24*time.Hour)
	says(t, err, "foreign key")
	equal(t, "an event is new after half a maintenance", withKey(t, pool, serialEvent(2, "payment")), true)
}

// interruptedTx calls a function before the inbox stores its keys.
type interruptedTx struct {
	*sql.Tx
	beforeKeys func()
}

func (tx interruptedTx) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	if strings.HasPrefix(query, "WITH stored") {
		tx.beforeKeys()
	}
	return tx.Tx.QueryContext(ctx, query, args...)
}

// The earlier event with the ID is forgotten just after the inbox has met its row.
func TestSerialIDsBesideMaintain(t *testing.T) {
	db := newDatabase(t, newest, "")
	pool, plain := newInbox(t, db), openSQL(t, db.dsn)
	withKey(t, pool, serialEvent(5, "order"))
	db.exec("UPDATE inbox SET handled_at = '2020-01-01'")
	var removed int64
	once := inbox.ForTx(box, "billing", func(ctx context.Context) (*sql.Tx, inbox.SQLTx, error) {
		tx, err := plain.BeginTx(ctx, nil)
		return tx, interruptedTx{tx, func() { removed, _ = box.Maintain(ctx, pool, time.Hour) }}, err
	})
	fresh, err := once(t.Context(), serialEvent(5, "payment").InboxKey(), func(*sql.Tx) error { return nil })
	equal(t, "removed rows, and the result", fmt.Sprint(removed, fresh, err), "2 true <nil>")
	equal(t, "its duplicate is new", withKey(t, pool, serialEvent(5, "payment")), false)
}

// The event keeps its place until the column can hold its key.
func TestSerialIDsInOtherColumns(t *testing.T) {
	db := newDatabase(t, newest, "")
	newInbox(t, db)
	for kind, fits := range map[string]bool{"varchar(36)": true, "varchar(19)": false, "bigint": false} {
		db.exec(fmt.Sprintf("TRUNCATE inbox; ALTER TABLE inbox ALTER consumer TYPE varchar(64), ALTER id TYPE %s USING id::%[1]s", kind))
		try := func() error {
			_, err := box.Handle(t.Context(), connect(t, db.dsn), "billing", serialEvent(1234567, "a").InboxKey(), work(t, "billing", "a"))
			return err
		}
		if !fits {
			err := try()
			equal(t, kind+" costs no attempt", subscribe.IsUnavailable(err), true)
			_, advice, _ := strings.Cut(err.Error(), "need a column of text: ")
			db.exec(advice)
		}
		must(t, try())
	}
}

// The statement of the upgrade guide is for programs in other languages, whose inbox has bare IDs.
func TestSerialIDsInTheUpgradeGuide(t *testing.T) {
	db := newDatabase(t, newest, "")
	pool := newInbox(t, db)
	guide, err := os.ReadFile(filepath.Join("..", "..", "docs", "guides", "upgrade.md"))
	must(t, err)
	insert := regexp.MustCompile(`(?s)INSERT INTO inbox .*?;`).Find(guide)
	db.exec("INSERT INTO inbox VALUES ('billing', '1')")
	for _, m := range []event.Message{serialEvent(1, "a"), serialEvent(2, "a"), serialEvent(2, "a"), serialEvent(2, "b")} {
		db.exec(string(insert), "billing", m.InboxKey())
	}
	equal(t, "IDs", db.query("SELECT string_agg(split_part(id, '#', 1), ' ' ORDER BY id) FROM inbox"), "1 2 2")
	equal(t, "an event is new for the package", withKey(t, pool, serialEvent(2, "b")), false)
}

func TestAnEventWithoutAnIDIsNoDuplicate(t *testing.T) {
	db := newDatabase(t, newest, "")
	for name, handle := range inboxUsers(newInbox(t, db)) {
		for _, id := range []string{"", `""`, `{"schema":{"type":"string","optional":true},"payload":null}`} {
			r := &kgo.Record{Value: []byte("{}"), Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(id)}, {Key: "eventType", Value: []byte("Placed")}}}
			equal(t, name+" refuses the ID "+id, subscribe.IsPermanent(handle(t.Context(), []*kgo.Record{r, r})), true)
		}
	}
}
