package compat

import "testing"

// newFileWorld has the same destination and settings in each run.
func newFileWorld(t *testing.T) *world {
	w := newWorld(t)
	w.prefix = "shop."
	w.sink = "file: events"
	w.top = "state: {store: postgres}"
	return w
}

// No leader runs here, so only the recorded value tells where events have gone.
func TestRecordedDestinationRevealsEdits(t *testing.T) {
	eachOf(t, since(sixth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "destination", func() stateRecording {
			w := newFileWorld(t)
			w.ok(old, "init")
			w.run(old, "streaming").stop().exits(0)
			return w.recordStateInPostgres()
		})
		w := newFileWorld(t)
		w.ok(today, "init")
		w.storeInPostgres(replaced(t, r, r.SystemID, w.systemID()).values(t, "/destination/1"))
		unedited := w.says(today, "doctor")
		lacks(t, unedited, "this file")
		lacks(t, unedited, "these changes")

		const recorded = "publishes to file (events)"
		w.sink = "file: other-events"
		w.routing = "topic: other"
		contains(t, w.says(today, "doctor"), recorded, "changes outbox.topic")
		w.toEndpoint("")
		contains(t, w.start(today, "init").exits(1).Output(), recorded)
	})
}

// The file has no store of this slot, so only the recorded comment tells what the slot reads, and where its checkpoint is.
func TestRecordedCommentOnAPublicationProtectsItsSlot(t *testing.T) {
	eachOf(t, since(sixth), func(t *testing.T, old *version) {
		comment := recordingOf(t, old, "publication", func() string {
			w := newWorld(t)
			w.ok(old, "init")
			return w.text("select obj_description(oid, 'pg_publication') from pg_publication")
		})
		w := newWorld(t)
		w.toEndpoint("")
		w.exec("create publication walferry for table outbox with (publish = 'insert')")
		w.exec("select pg_create_logical_replication_slot('walferry', 'pgoutput')")
		w.exec(w.text("select format('comment on publication walferry is %L', $1::text)", comment))
		contains(t, w.start(today, "init").exits(1).Output(), `slot "walferry" publishes to kafka`)

		w.source = "slot: second\n    publication: second"
		contains(t, w.ok(today, "init"), `slot "walferry" reads table public.outbox`)
	})
}

// The setting moves from one table to the other, which the hashes of the keys do not show.
func TestRecordedDetailsRevealAMovedSetting(t *testing.T) {
	const setting = "content_type: text/plain"
	const secondTable = "}, {table: second, topic: shop.events, order_column: n, "
	withTwoTables := func(t *testing.T) *world {
		w := newFileWorld(t)
		w.exec("create table second (like outbox including all)")
		w.outbox = setting + secondTable
		return w
	}
	eachOf(t, since(seventh), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "details", func() stateRecording {
			w := withTwoTables(t)
			w.ok(old, "init")
			w.run(old, "streaming").stop().exits(0)
			return w.recordStateInPostgres()
		})
		w := withTwoTables(t)
		w.ok(today, "init")
		w.storeInPostgres(replaced(t, r, r.SystemID, w.systemID()).values(t, "/destination/1"))
		lacks(t, w.says(today, "doctor"), "outbox.content_type")
		w.outbox = secondTable + setting
		contains(t, w.says(today, "doctor"), "changes outbox.content_type")
	})
}
