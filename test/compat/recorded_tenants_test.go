package compat

import (
	"fmt"
	"testing"
)

// newResetWorld replaces the table of a tenant while the bridge of v is stopped. The new table has the row a1. Its
// transaction and the OIDs of the former table are the same in each run.
func newResetWorld(t *testing.T, v *version) *world {
	const signUp = `create table tenant.outbox (like outbox including all);
		alter publication walferry add table tenant.outbox`
	w := newWorldOnNewServer(t)
	w.exec("create schema tenant; create publication walferry for table outbox with (publish = 'insert');" + signUp)
	w.outbox = "time_column: written}, {table: 'ten*.outbox', order_column: n, time_column: written, topic: " + w.prefix + "events"
	w.ok(v, "init")
	w.run(v, "streaming").stop().exits(0)
	w.skipTo(earlyTransaction)
	w.exec("drop table tenant.outbox;" + signUp)
	w.exec("insert into tenant.outbox values ('a1', 'order', 'a', 'Placed', '{}')")
	return w
}

// adoptSuccessor gives the recorded new table the OIDs that it has here. They depend on what init has created.
func (w *world) adoptSuccessor(r stateRecording) stateRecording {
	tables := parseJSON[struct {
		Tables []struct {
			OID       int
			Published string
		}
	}](w.T, r.State["/sources/1"]).Tables
	recorded := tables[len(tables)-1]
	oid := w.text("select 'tenant.outbox'::regclass::oid::text")
	published := w.text("select oid || '/' || xmin from pg_publication_rel where prrelid = " + oid)
	return replaced(w.T, r, fmt.Sprintf(":%d,", recorded.OID), ":"+oid+",", recorded.Published, published)
}

func TestRecordedResetOfATenant(t *testing.T) {
	eachOf(t, since(seventh), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "reset", func() stateRecording {
			w := newResetWorld(t, old)
			w.catchUp(old).exits(0)
			return w.recordState()
		})
		contains(t, r.State["/sources/1"], `"published"`)
		contains(t, r.State["/streak/1"], `"replaces":true`)
		w := newResetWorld(t, today)
		r = w.adoptSuccessor(w.adoptState(r))

		// The checkpoint is older than the sources. Only "published" tells that it means the former table, and has no gap.
		w.storeAll(r.values(t, "/sources/1"))
		w.exec("insert into tenant.outbox values ('b1', 'order', 'b', 'Placed', '{}')")
		w.catchUp(today).exits(0)

		// A settlement of 0.6.0 has no OIDs. Only "replaces" tells that it may be about the former table.
		w.continueStreak(r)
		w.store("/settled/1", fmt.Sprintf(`{"version":1,"streak":%q,"checked":%d,"owed":{"tenant.outbox":null}}`,
			texts(r.State["/streak/1"], ".id")[0], lateTransaction))
		w.pruneLeaves("tenant.outbox", "a1")
	})
}
