package stream

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// A copy of the slot is a session that crashed before it had confirmed anything: every
// event comes again, with the id and the position that it had.
func TestPositionsAreTheSameInEverySession(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, world.WithoutCheckpoints)
		again := w.Prefix + "_again"
		w.Exec("SELECT pg_copy_logical_replication_slot($1::name, $2::name)", w.Prefix, again)
		t.Cleanup(func() { w.Postgres().DropSlot(again) })

		const message = `SELECT pg_logical_emit_message(true, '%s', '{"id":"%s","aggregatetype":"order","aggregateid":"k","payload":1}')`
		w.Exec("CREATE TABLE other (id int)")
		w.Order("k", "1")
		w.Exec("BEGIN")
		w.Order("k", "2")
		w.Exec("INSERT INTO other VALUES (1)")
		w.Exec(fmt.Sprintf(message, "outbox", "a message"))
		w.Exec(fmt.Sprintf(message, "another-prefix", "no event"))
		w.Exec("UPDATE outbox SET type = 'changed'")
		w.Order("k", "3")
		w.Exec("COMMIT")
		w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type) SELECT 'order', 'k', 'T' FROM generate_series(1, 10)")
		w.DrainAll()
		w.Cfg.Databases[0].Slot = again
		w.DrainAll()

		records := w.Records()
		if len(records) != 28 {
			t.Fatalf("%d records, want 14 events twice", len(records))
		}
		for i, r := range records[:14] {
			twin := records[14+i]
			if world.EventOf(r) != world.EventOf(twin) || world.Header(r, "walferry-position") != world.Header(twin, "walferry-position") {
				t.Errorf("event %d was %s at %s and is %s at %s", i,
					world.EventOf(r), world.Header(r, "walferry-position"), world.EventOf(twin), world.Header(twin, "walferry-position"))
			}
		}
		var indexes []string
		for _, r := range records[:4] {
			position := world.Header(r, "walferry-position")
			indexes = append(indexes, position[strings.LastIndexByte(position, '/')+1:])
		}
		// The message without an event counts, so that a change of the prefix renumbers nothing.
		if got, want := fmt.Sprint(indexes), "[0 0 1 3]"; got != want {
			t.Errorf("indexes %s, want %s", got, want)
		}
	})
}

// A transaction of which only a part was acknowledged goes on where it stopped, or without checkpoints is sent again
// whole, at the same positions.
func TestPositionsAfterAStopInATransaction(t *testing.T) {
	world.Parallel(t)
	t.Run("checkpoints", func(t *testing.T) { testStopInATransaction(t, 1, nil) })
	t.Run("none", func(t *testing.T) { testStopInATransaction(t, 2, world.WithoutCheckpoints) })
}

func testStopInATransaction(t *testing.T, copies int, edit func(*config.Config)) {
	w := world.New(t, world.Newest(t), edit)
	w.Cfg.Kafka.MaxRecord = 1 << 10
	first := w.Order("k", "0")
	before := w.Postgres().InsertLSN()
	w.Exec("BEGIN")
	part := world.Concat(w.Order("k", "1"), w.Order("k", "2"))
	rest := world.Concat(w.Order("k", `"`+world.Noise(2000, 1)+`"`), w.Order("k", "4"))
	w.Exec("COMMIT")
	w.Run("").MustStopBefore(w, before, "max_record")
	w.MustPublish("order", world.Concat(first, part))

	w.Cfg.Kafka.MaxRecord = 1 << 20
	w.DrainAll()
	again := part[:0:0]
	if copies == 2 {
		again = part
	}
	w.MustPublish("order", world.Concat(first, part, again, rest))
	positions := positions(w, "order")
	for _, e := range part {
		if p := positions[e.ID]; len(p) != copies || p[0] != p[copies-1] {
			t.Errorf("positions of an event: %q", p)
		}
	}
}
