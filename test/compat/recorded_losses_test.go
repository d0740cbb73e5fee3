package compat

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
)

// topicInRow has the same hash in each run, although the prefix of the topics differs.
const topicInRow = "topic: '{aggregatetype}'"

// pruneLeaves starts today's bridge, and requires that prune leaves exactly these ids in a table.
func (w *world) pruneLeaves(table, want string) {
	w.Helper()
	w.run(today, "streaming")
	said := w.ok(today, "prune", "--keep", "7d")
	if got := w.text("select coalesce(string_agg(id, ' ' order by id), '') from " + table); got != want {
		w.Errorf("prune has left %q, want %q: %s", got, want, said)
	}
}

// continueStreak replaces the streak of this world's checkpoint with the recorded one.
func (w *world) continueStreak(r stateRecording) {
	w.Helper()
	w.storeAll(r.values(w.T, "/streak/1"))
	w.store("", withFieldsOf(w.T, w.state()[""], r.State[""], "streak"))
}

// recordRouting changes the routing between the early and the late transaction, and notes the topic of invoices.
func recordRouting(t *testing.T, old *version) stateRecording {
	w := newWorldOnNewServer(t)
	w.outbox = "time_column: written"
	w.ok(old, "init")
	w.skipTo(earlyTransaction)
	w.insert("a1")
	w.catchUp(old).exits(0)
	w.routing = topicInRow
	w.insertOfType(w.prefix+"invoice", "c1")
	w.catchUp(old).exits(0)
	w.ok(old, "replay", "--id", "c1", "--in-place")
	return w.recordState()
}

// The recorded topic of invoices is gone. b1 keeps its proof only if the routing of the destination, that of the topic's
// note, and the lineage of the streak all count. a1 is older than that routing.
func TestRecordedRoutingAndLineageLimitTheDoubt(t *testing.T) {
	eachOf(t, since(seventh), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "routing", func() stateRecording { return recordRouting(t, old) })
		w := newWorldOnNewServer(t)
		w.outbox = "time_column: written"
		w.routing = topicInRow
		r = w.adoptState(r)
		w.ok(today, "init")
		w.skipTo(earlyTransaction)
		w.insertOfType(w.prefix+"order", "a1")
		w.skipTo(lateTransaction)
		w.insertOfType(w.prefix+"order", "b1")
		w.insertOfType(w.prefix+"invoice", "c1")
		w.catchUp(today).exits(0)

		const key = "/destination/1"
		w.store(key, withFieldsOf(t, r.State[key], w.state()[key], "hosts", "address", "keys"))
		w.storeAll(r.values(t, "/topic/1/"))
		w.continueStreak(r)
		w.pruneLeaves("outbox", "a1 c1")
	})
}

// recordOwedRow lets a repair find the row of a deleted topic too large. An older transaction is still open, so the
// ranges of the streak do not show that a command has looked at the row.
func recordOwedRow(t *testing.T, old *version) stateRecording {
	w := newAuditedWorld(t, "wal")
	w.maxRecord = "8KiB"
	w.ok(old, "init")
	bridge := w.run(old, "streaming")
	elsewhere := w.sql.Config()
	elsewhere.Database = "template1"
	older := must(pgx.ConnectConfig(t.Context(), elsewhere))(t)
	defer older.Close(t.Context())
	must(older.Exec(t.Context(), "begin; select pg_current_xact_id()"))(t)
	w.skipTo(earlyTransaction)
	w.insert("a1!")
	w.awaitConfirmed(bridge)
	must(kadm.NewClient(must(kafkaClient())(t)).DeleteTopic(t.Context(), w.prefix+"events"))(t)
	w.maxRecord = "1KiB"
	w.start(old, "repair", "--yes").exits(68)
	bridge.stop().exits(0)
	w.insert("z1")
	w.catchUp(old).exits(0)
	return w.recordState()
}

// The totals verify both rows, so only the recorded flag keeps the early one.
func TestRecordedOwedRowOfALostTopicStays(t *testing.T) {
	eachOf(t, since(seventh), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "owes-lost", func() stateRecording { return recordOwedRow(t, old) })
		contains(t, r.State["/streak/1"], `"owes_lost":true`)
		w := newAuditedWorld(t, "wal")
		r = w.adoptState(r)
		w.ok(today, "init")
		w.skipTo(earlyTransaction)
		w.insert("a1")
		w.skipTo(lateTransaction)
		w.insert("b1")
		w.catchUp(today).exits(0)
		w.continueStreak(r)
		w.pruneLeaves("outbox", "a1")
	})
}
