package recovery

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

const insertOrder = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ('%s', 'order', 'k', 'T', '%d')"

// What the slot has not sent of what is in the table is published, once and in order, and the new slot goes on after it:
// also of savepoints, and of a transaction that was open when the slot was lost and commits when there is another.
func TestRecoverADroppedSlot(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		before := w.Order("k", `"published"`)
		long, other := w.Postgres().Another(), w.Postgres().Another()
		w.Postgres().On(long, "BEGIN", fmt.Sprintf(insertOrder, world.NumberedID(1), 1), "SAVEPOINT a")
		w.DrainAll()
		w.Postgres().AwaitNoWalsender()
		// Of a lower transaction ID than what is published, and of a higher one, in a savepoint of it.
		w.Postgres().On(other, "BEGIN", "SAVEPOINT a", fmt.Sprintf(insertOrder, world.NumberedID(2), 2), "SAVEPOINT b",
			fmt.Sprintf(insertOrder, world.NumberedID(3), 3), "ROLLBACK TO b", fmt.Sprintf(insertOrder, world.NumberedID(4), 4), "COMMIT")
		missing := []world.Content{{ID: world.NumberedID(2), Key: "k", Value: "2"}, {ID: world.NumberedID(4), Key: "k", Value: "4"}}
		missing = world.Concat(missing, w.Order("k", `"missing"`))
		w.Exec(fmt.Sprintf(insertOrder, world.NumberedID(99), 99))
		w.Exec("DELETE FROM outbox WHERE id = $1", world.NumberedID(99))
		w.Postgres().DropOwnSlot()
		w.MustStop(bridge.Gap, "does not exist any more", "walferry repair")
		dry, err := w.Commands().Recovering(t.Context(), recovery.Run, func(o *recovery.Options) { o.DryRun = true })
		if err != nil || dry.Missing != 3 || len(dry.SentIDs) != 0 {
			t.Errorf("dry run: %+v, %v", dry, err)
		}
		dry.MustSay(t, "cannot publish deleted rows and logical messages", "by the order column", "found 3 rows in no topic")
		w.MustPublish("order", before)

		done := make(chan world.Recovered)
		go func() { done <- w.Commands().Recover() }()
		awaitSlotWaits(w)
		w.Postgres().On(long, fmt.Sprintf(insertOrder, world.NumberedID(5), 5), "COMMIT")
		r := <-done
		// The row of the savepoint has a transaction ID of its own, which is later.
		sent := world.Concat([]world.Content{{ID: world.NumberedID(1), Key: "k", Value: "1"}}, missing, []world.Content{{ID: world.NumberedID(5), Key: "k", Value: "5"}})
		r.MustSend(t, sent)
		late := w.Order("k", `"late"`)
		w.DrainAll()
		w.MustPublish("order", world.Concat(before, sent, late))
		if w.Postgres().ServerVersion() >= 17 && w.Query("SELECT failover::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix) != "true" {
			t.Error("the new slot does not synchronize to standbys")
		}
		for _, e := range w.Records() {
			if source, position := world.Header(e, "walferry-source"), world.Header(e, "walferry-position"); (source == "table") != (position == "") || (source == "table") != slices.Contains(r.SentIDs, world.Header(e, "id")) {
				t.Errorf("event %s has source %q and position %q", world.Header(e, "id"), source, position)
			}
		}
		_, err = w.Commands().Recovering(t.Context(), recovery.Run, nil)
		world.MustSay(t, world.AsError(t, err), bridge.Fatal, "there is nothing to recover", "walferry run")
	})
}

// A snapshot lists no subtransactions: it takes the row of a savepoint for visible although its transaction is open.
func TestRecoverTheRowOfASavepoint(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	long := w.Postgres().Another()
	w.Postgres().On(long, "BEGIN", "SELECT pg_current_xact_id()", "SAVEPOINT a", fmt.Sprintf(insertOrder, world.NumberedID(1), 1), "RELEASE a")
	var xid uint64
	if err := long.QueryRow(t.Context(), "SELECT xmin::text::bigint FROM outbox").Scan(&xid); err != nil {
		t.Fatal(err)
	}
	r := w.Run("")
	var want []world.Content
	world.Await(t, "a checkpoint with a later snapshot", func() error {
		want = world.Concat(want, w.Order("k", `"published"`))
		c, err := w.Open().ReadCheckpoint(t.Context())
		if err != nil || c == nil {
			return fmt.Errorf("no checkpoint: %w", err)
		}
		if visible := w.Query("SELECT pg_visible_in_snapshot($1::text::xid8, $2::text::pg_snapshot)::text", fmt.Sprint(xid), c.Snapshot); visible != "true" {
			return errors.New("its snapshot is " + c.Snapshot)
		}
		return nil
	})
	w.AwaitCaughtUp()
	r.Drain()
	w.Postgres().AwaitNoWalsender()
	w.Postgres().On(long, "COMMIT")
	w.Postgres().DropOwnSlot()
	w.Commands().Recover().MustSend(t, []world.Content{{ID: world.NumberedID(1)}})
	w.MustPublish("order", world.Concat(want, []world.Content{{ID: world.NumberedID(1), Key: "k", Value: "1"}}))
}

// awaitSlotWaits waits until a temporary slot is being made, which waits for transactions to end.
func awaitSlotWaits(w *world.World) {
	w.T.Helper()
	world.Await(w.T, "a temporary slot", func() error {
		if n := w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE temporary AND database = current_database()"); n == "0" {
			return errors.New("there is none")
		}
		return nil
	})
}

// An invalidated slot is replaced.
func TestRecoverALostSlot(t *testing.T) {
	world.Parallel(t)
	for _, version := range world.OldestAndNewest(servers.PostgresVersions()) {
		t.Run(version, func(t *testing.T) {
			w := world.New(t, forgetfulPostgres(t, version).DSN("postgres"), nil)
			w.Exec("CREATE TABLE filler (id int, filler text)")
			before := w.Order("k", "1")
			w.DrainAll()
			missing := w.Order("k", "2")
			w.Postgres().LoseSlot()
			w.MustStop(bridge.Lost, "walferry repair")
			r := w.Commands().Recover()
			r.MustSend(t, missing)
			r.MustSay(t, "is lost", "dropped the lost slot")
			late := w.Order("k", "3")
			w.DrainAll()
			w.MustPublish("order", world.Concat(before, missing, late))
		})
	}
}

// Rows that are older than the slot are published with it, and each row that is written meanwhile comes once.
func TestBackfill(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", nil)
		w.Exec("CREATE TABLE outbox (id uuid, aggregatetype text, aggregateid text, type text, payload jsonb)")
		want := map[string]bool{}
		for i := range 200 {
			w.Exec(fmt.Sprintf(insertOrder, world.NumberedID(i), i))
			want[world.NumberedID(i)] = true
		}
		writers := writeBeside(w, 4, 30, want)
		r, err := w.Commands().Recovering(t.Context(), setup.Backfill, nil)
		if err != nil {
			t.Fatal(err)
		}
		writers()
		if r.Report.Sent < 200 {
			t.Errorf("%d rows were sent, want 200 at least", r.Report.Sent)
		}
		w.DrainAll()
		mustHold(w, want)
		_, err = w.Commands().Recovering(t.Context(), setup.Backfill, nil)
		world.MustSay(t, world.AsError(t, err), bridge.Fatal, "exists already", "walferry repair")
	})
}

// writeBeside has writers insert rows, n each, until the function that it returns has waited for them; the ids are added to want.
func writeBeside(w *world.World, writers, n int, want map[string]bool) (wait func()) {
	w.T.Helper()
	ids := make(chan string)
	for i := range writers {
		conn := w.Postgres().Another()
		go func() {
			for j := range n {
				id := world.NumberedID(1_000_000*(i+1) + j)
				_, err := conn.Exec(w.T.Context(), fmt.Sprintf(insertOrder, id, j))
				if err != nil {
					w.T.Error(err)
				}
				ids <- id
			}
		}()
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range writers * n {
			want[<-ids] = true
		}
	}()
	return func() { <-done }
}

// mustHold fails unless the world's topics have exactly these ids, each once.
func mustHold(w *world.World, want map[string]bool) {
	w.T.Helper()
	got := map[string]int{}
	for _, r := range w.Records() {
		got[world.Header(r, "id")]++
	}
	for id := range want {
		if got[id] != 1 {
			w.T.Errorf("event %s is %d times in the topics", id, got[id])
		}
	}
	if len(got) != len(want) {
		w.T.Errorf("%d events in the topics, want %d", len(got), len(want))
	}
}
