package compat

import "testing"

const readersTable = "walferry_readers.tables"

// newSharedWorld has the same OIDs and transactions in each run, because the list of readers names them.
func newSharedWorld(t *testing.T) *world {
	w := newWorldOnNewServer(t)
	w.outbox = "time_column: written, on_poison: dead_letter"
	return w
}

func (w *world) insertEarlyRows() {
	w.skipTo(earlyTransaction)
	w.insert("a1", "b1!", "c1")
}

// recordReaders lets the reader billing pass the early rows, and hold that of its dead letter.
func recordReaders(t *testing.T, old *version) stateRecording {
	w := newSharedWorld(t)
	w.ok(old, "init")
	w.source = "slot: billing\n    publication: billing"
	w.prefix += "billing." // in one store, a name has only one slot for a table
	w.ok(old, "init")
	w.insertEarlyRows()
	w.catchUp(old).exits(0)
	bridge := w.run(old, "streaming")
	const hasReleased = "select (passed > $1)::text from " + readersTable + " where reader = 'slot billing'"
	bridge.await("the release of the rows", func() bool { return w.text(hasReleased, earlyTransaction+2) == "true" })
	bridge.stop().exits(0)
	return stateRecording{SystemID: w.systemID(), Tables: w.dumpTables(readersTable)}
}

// Today's bridge has delivered all rows, so only the recorded entry of the other reader keeps some.
func TestRecordedReaderHoldsItsRows(t *testing.T) {
	eachOf(t, since(fifth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "readers", func() stateRecording { return recordReaders(t, old) })
		w := newSharedWorld(t)
		w.maxRecord = "8KiB"
		w.ok(today, "init")
		w.insertEarlyRows()
		w.skipTo(lateTransaction)
		w.insert("d1")
		w.restoreTables(replaced(t, r, r.SystemID, w.systemID()).Tables)
		w.catchUp(today).exits(0)
		w.run(today, "streaming")
		w.delivered("a1", "b1!", "c1", "d1")

		pruned := w.ok(today, "prune", "--keep", "7d", "--json")
		if got, want := w.text("select coalesce(string_agg(id, ' ' order by id), '') from outbox"), "b1! d1"; got != want {
			t.Errorf("got the rows %q after prune, want %q", got, want)
		}
		hasValues(t, pruned, "[].tables[]", `{"deleted_rows": 2, "kept_rows": 2}`)
		contains(t, pruned, "dead_letter", "DELETE FROM "+readersTable+" WHERE reader = 'slot billing'")
		if got, want := w.text("select string_agg(reader, ', ' order by reader) from "+readersTable), "slot billing, slot walferry"; got != want {
			t.Errorf("got the readers %s, want %s", got, want)
		}
	})
}
