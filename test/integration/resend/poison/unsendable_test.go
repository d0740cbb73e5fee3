package poison

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/testkit/world"
)

// What was received before the bridge ends for good is published and confirmed: each later start would end at the same place.
func TestWhatPrecedesAFatalEndIsPublished(t *testing.T) {
	for name, edit := range map[string]func(*config.Config){"at least once": nil, "exactly once": world.OnceEach, "without checkpoints": world.WithoutCheckpoints} {
		t.Run(name, func(t *testing.T) {
			t.Run("a change that Postgres cannot send", func(t *testing.T) {
				w := world.Bare(t, world.Newest(t), world.Windows1252, edit)
				w.Setup()
				want := w.Emit("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', n::text, 'T', '1' FROM generate_series(1, 3000) n" + world.Returning)
				end := endOfLastRecord(w.Postgres().InsertLSN())
				w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', to_jsonb(chr(129)))")
				w.MustStop(bridge.Poison, "22P05")
				if confirmed := w.Postgres().Confirmed(); confirmed < end {
					t.Errorf("%s is confirmed, what precedes the error ends at %s", confirmed, end)
				}
				w.MustStop(bridge.Poison, "22P05")
				w.MustPublish("order", want)
			})
			t.Run("a missing topic", func(t *testing.T) {
				w := world.New(t, world.Newest(t), edit)
				want := w.Order("k", "1")
				w.DrainAll()
				w.Cfg.Kafka.Topics.Create = false
				want = append(want, w.Order("k", "2")...)
				w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('nowhere', 'k', 'T', '3')")
				w.MustStop(bridge.Fatal, "nowhere")
				w.MustPublish("order", want)
			})
		})
	}
}

// endOfLastRecord returns where the record before an insert position ends. If that fills its page, the position is after the next page's header.
func endOfLastRecord(insert event.LSN) event.LSN {
	const page, pageHeader, segment, segmentHeader = 8192, 24, 16 << 20, 40
	switch {
	case insert%segment == segmentHeader:
		return insert - segmentHeader
	case insert%page == pageHeader:
		return insert - pageHeader
	}
	return insert
}

// Rows that Postgres cannot send hide no others from what reads the table, and are named.
func TestRowsThatPostgresCannotSendAreNamed(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, world.Windows1252, nil)
		w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
		w.Exec(`INSERT INTO outbox SELECT n, 'order', 'k', 'T', CASE WHEN n IN (1, 600, 601, 1200) THEN chr(129) ELSE '1' END FROM generate_series(1, 1200) n`)
		s := w.Postgres().Snapshot("")
		q, broken, last := w.Postgres().Querying(0), []string{}, 0
		q.Broken = func(e *table.RowError) error {
			broken = append(broken, w.Query("SELECT id FROM outbox WHERE tableoid = $1 AND ctid = $2::text::tid", e.TableOID, e.CTID))
			if !strings.Contains(e.Error(), "22P05") {
				t.Error(e)
			}
			return nil
		}
		n := 0
		if err := s.Read(t.Context(), q, func(r *table.Row) error {
			id, err := strconv.Atoi(string(r.Event.ID))
			if err != nil || id <= last {
				t.Errorf("row %s after %d", r.Event.ID, last)
			}
			n, last = n+1, id
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if n != 1196 || !slices.Equal(broken, []string{"1", "600", "601", "1200"}) {
			t.Errorf("%d rows, and %v cannot be sent", n, broken)
		}

		w.Exec("DELETE FROM outbox WHERE id::int > 10; CREATE PUBLICATION walferry FOR TABLE outbox")
		_, err := w.Commands().Recovering(t.Context(), recovery.Backfill, nil)
		world.MustSay(t, world.AsError(t, err), bridge.Poison, "ctid '(0,1)'", "22P05", "correct the row")
		w.Setup()
		w.Postgres().ConfirmAll()
		if r, _ := w.Commands().Reconcile(false); r.Total.Missing+r.Total.Unknown != 9 || r.Total.Unpublishable != 1 {
			t.Errorf("%+v, want 9 rows that are in no topic and 1 that cannot be", r.Total)
		}
	})
}

// A transaction that Postgres cannot send is skipped by a person, and no other: what precedes the change arrives, and what the table
// still has of the rest.
func TestATransactionThatPostgresCannotSendIsSkipped(t *testing.T) {
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		deliveries := []string{world.AtLeastOnce}
		if admin == world.Newest(t) {
			deliveries = append(deliveries, world.ExactlyOnce)
		}
		for _, delivery := range deliveries {
			t.Run(delivery, func(t *testing.T) {
				w := world.Bare(t, admin, world.Windows1252, func(c *config.Config) { c.Delivery = delivery })
				w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
				w.Setup()
				path := w.ConfigFile("")
				write := func(id, payload string) string {
					return "INSERT INTO outbox VALUES ('" + id + "', 'order', 'k', 'T', " + payload + ");"
				}
				w.Exec(write("1", "'x'"))
				w.Exec("BEGIN;" + write("2", "'x'") + write("bad", "'secret' || chr(129)") + write("3", "'x'") + write("deleted", "'x'") +
					"DELETE FROM outbox WHERE id = 'deleted'; SAVEPOINT s;" + write("savepoint", "'x'") + "COMMIT")
				w.Exec(write("4", "'x'"))
				mustHoldNoSecret(w, world.MustExit(t, 65, []string{"run", "--until-lsn", w.Postgres().WALEnd(), "--config", path}, "dlq show", "22P05"))

				shown, _ := world.Walferry(t, "dlq", "show", "--config", path).Exit(0)
				next := regexp.MustCompile(`walferry (dlq skip .*)`).FindStringSubmatch(shown)
				if next == nil {
					t.Fatalf("show says %q", shown)
				}
				command := strings.Fields(next[1])
				world.MustExit(t, 1, []string{"dlq", "add", "--config", path, command[len(command)-1]}, "dlq show")
				said, _ := world.Walferry(t, command...).Exit(0)
				mustHoldNoSecret(w, shown+said)
				for _, part := range []string{"ctid '(0,3)'", "published 1 row", "SAVEPOINT", "continues within seconds"} {
					if !strings.Contains(said, part) {
						t.Errorf("skip does not say %q:\n%s", part, said)
					}
				}
				w.DrainAll()
				w.DrainAll() // the slot has moved
				if got := strings.Join(world.IdsOf(w.Records()), " "); got != "1 2 3 4" {
					t.Errorf("published %s", got)
				}
				if got, _ := world.Walferry(t, "dlq", "show", "--config", path).Exit(0); !strings.Contains(got, "no halt is recorded") {
					t.Errorf("in the end: %s", got)
				}
				w.Postgres().ConfirmAll()
				if r, _ := w.Commands().Reconcile(true); r.Total.Missing != 1 {
					t.Errorf("%+v, want the row of the savepoint to be missing", r.Total)
				}
				if got := strings.Join(world.IdsOf(w.Records()), " "); got != "1 2 3 4 savepoint" {
					t.Errorf("after the repair: %s", got)
				}
			})
		}
	})
}

// The slot may still stand before a transaction that was skipped, when the next one is.
func TestTwoTransactionsThatPostgresCannotSend(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), world.Windows1252, nil)
	w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
	w.Setup()
	for _, payload := range []string{"'x'", "chr(129)", "'x'", "chr(129)", "'x'"} {
		w.Exec("INSERT INTO outbox SELECT count(*) + 1, 'order', 'k', 'T', " + payload + " FROM outbox")
	}
	skip := func() {
		t.Helper()
		at, err := event.ParsePosition(w.Commands().PositionOfPoison())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Commands().Recovering(t.Context(), func(ctx context.Context, o recovery.Options) (*recovery.Report, error) {
			return recovery.Skip(ctx, o, at)
		}, nil); err != nil {
			t.Fatal(err)
		}
	}
	w.MustStop(bridge.Poison, "22P05")
	skip()
	before := w.Prefix + "_before"
	w.Exec("SELECT pg_copy_logical_replication_slot($1, $2)", w.Prefix, before)
	w.MustStop(bridge.Poison, "22P05")
	w.Postgres().DropOwnSlot()
	w.Exec("SELECT pg_copy_logical_replication_slot($1, $2)", before, w.Prefix)
	w.Postgres().DropSlot(before)
	skip()
	w.DrainAll()
	if got := strings.Join(world.IdsOf(w.Records()), " "); got != "1 3 5" {
		t.Errorf("published %s", got)
	}
}

// A replay says how to go on after such a transaction, and has published what precedes it.
func TestAReplayOfWhatPostgresCannotSend(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), world.Windows1252, world.Retaining)
	t.Cleanup(func() { w.Postgres().DropSlot(w.Prefix + "_retain") })
	w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
	w.Setup()
	start := w.Postgres().InsertLSN()
	for _, payload := range []string{"'x'", "chr(129)", "'x'"} {
		w.Exec("INSERT INTO outbox SELECT count(*) + 1, 'order', 'k', 'T', " + payload + " FROM outbox")
	}
	w.MustStop(bridge.Poison, "22P05")
	at, err := event.ParsePosition(w.Commands().PositionOfPoison())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Commands().Recovering(t.Context(), func(ctx context.Context, o recovery.Options) (*recovery.Report, error) {
		return recovery.Skip(ctx, o, at)
	}, nil); err != nil {
		t.Fatal(err)
	}
	w.DrainAll()
	_, err = w.Commands().Replaying(func(o *replay.Options) { o.Request.FromLSN = start })
	next := regexp.MustCompile(`--from ([0-9A-F/]+)`).FindStringSubmatch(fmt.Sprint(err))
	if got := world.IdsOf(w.Kafka().Replayed()); next == nil || !slices.Equal(got, []string{"1"}) {
		t.Fatalf("replayed %v, and it says %v", got, err)
	}
	if _, err := w.Commands().Replaying(func(o *replay.Options) { o.Request.FromLSN = world.LSNOf(t, next[1]) }); err != nil {
		t.Fatal(err)
	}
	if got := world.IdsOf(w.Kafka().Replayed()); !slices.Equal(got, []string{"1", "3"}) {
		t.Errorf("replayed %v", got)
	}
}

// Postgres evaluates a row filter before it names the transaction. Then the rows can be had from the table, with another slot.
func TestARowFilterThatFails(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text); CREATE TABLE numbers (n int)")
	w.Exec("CREATE PUBLICATION walferry FOR TABLE outbox, numbers WHERE (1 / n > 0) WITH (publish = 'insert')")
	w.Setup()
	want := w.Order2("1")
	w.Exec("BEGIN; INSERT INTO numbers VALUES (0); INSERT INTO outbox VALUES ('2', 'order', 'k', 'T', '1'); COMMIT")
	w.Exec("INSERT INTO outbox VALUES ('3', 'order', 'k', 'T', '1')")
	w.MustStop(bridge.Fatal, "22012", "cannot send the change at", "walferry repair")
	w.MustPublish("order", want)
	w.Postgres().DropOwnSlot()
	world.Walferry(t, "repair", "--yes", "--config", w.ConfigFile("")).Exit(0)
	w.DrainAll()
	if got := world.IdsOf(w.Records()); !slices.Equal(got, []string{"1", "2", "3"}) {
		t.Errorf("published %v", got)
	}
}
