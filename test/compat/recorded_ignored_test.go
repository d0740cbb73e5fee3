package compat

import "testing"

// newIgnoringWorld sends webhooks, which find cannot read back. So it must go by what is stored.
func newIgnoringWorld(t *testing.T) *world {
	w := newWorldOnNewServer(t)
	w.toEndpoint("")
	w.routing = `topic: "shop.{aggregatetype}"`
	return w
}

func (w *world) insertOfType(aggregateType, id string) {
	w.Helper()
	w.exec("insert into outbox values ($1, $2, $3, 'Placed', $4)", id, aggregateType, id[:1], payload(id))
}

// recordIgnoredTopics leaves an entry that has ended between the early and the late transaction, and one that has not.
func recordIgnoredTopics(t *testing.T, old *version) map[string]string {
	w := newIgnoringWorld(t)
	w.database = "ignore: {topics: [shop.noise, shop.audit*]}"
	w.ok(old, "init")
	w.skipTo(earlyTransaction)
	w.insertOfType("noise", "a1")
	w.catchUp(old).exits(0)
	w.database = "ignore: {topics: [shop.audit*]}"
	w.run(old, "streaming").stop().exits(0)
	return parseJSON[map[string]string](t, w.text(`select json_build_object('owner', owner, 'key', key, 'value', convert_from(value, 'UTF8'))::text
		from walferry_state.checkpoints where key like '%/ignored/1'`))
}

// Today's bridge ignores nothing, so only the recorded entries can put an event in doubt.
func TestRecordedIgnoredTopicsKeepTheirEventsInDoubt(t *testing.T) {
	eachOf(t, []*version{fifth}, func(t *testing.T, old *version) {
		row := recordingOf(t, old, "ignored", func() map[string]string { return recordIgnoredTopics(t, old) })
		w := newIgnoringWorld(t)
		w.ok(today, "init")
		w.skipTo(earlyTransaction)
		w.insertOfType("noise", "a1")
		w.insertOfType("order", "b1")
		w.skipTo(lateTransaction)
		w.insertOfType("noise", "c1")
		w.insertOfType("auditlog", "d1")
		w.exec("insert into walferry_state.checkpoints values ($1, $2, convert_to($3, 'UTF8'))", row["owner"], row["key"], row["value"])

		w.catchUp(today).exits(0)
		w.run(today, "streaming")
		w.finds(map[string]string{"a1": "unknown", "b1": "delivered", "c1": "delivered", "d1": "unknown"})
	})
}

// recordIgnoreRules is like recordIgnoredTopics. The rule that has ended covers two topics, and one of them was replayed.
func recordIgnoreRules(t *testing.T, old *version) stateRecording {
	w := newIgnoringWorld(t)
	w.database = "ignore: {topics: [shop.noise*, shop.audit*]}"
	w.ok(old, "init")
	w.skipTo(earlyTransaction)
	w.insertOfType("noise", "a1")
	w.insertOfType("noise_replayed", "e1")
	w.catchUp(old).exits(0)
	w.database = "ignore: {topics: [shop.audit*]}"
	w.run(old, "streaming").stop().exits(0)
	w.ok(old, "replay", "--from-table", "--in-place", "--topic", "shop.noise_replayed")
	return w.recordStateInPostgres()
}

func TestRecordedIgnoreRulesKeepTheirEventsInDoubt(t *testing.T) {
	eachOf(t, since(sixth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "ignore-rules", func() stateRecording { return recordIgnoreRules(t, old) })
		w := newIgnoringWorld(t)
		w.ok(today, "init")
		w.skipTo(earlyTransaction)
		w.insertOfType("noise", "a1")
		w.insertOfType("noise_replayed", "e1")
		w.insertOfType("order", "b1")
		w.skipTo(lateTransaction)
		w.insertOfType("noise", "c1")
		w.insertOfType("auditlog", "d1")
		w.storeInPostgres(r.values(t, "/ignored/2/"))

		w.catchUp(today).exits(0)
		w.run(today, "streaming")
		w.finds(map[string]string{"a1": "unknown", "b1": "delivered", "c1": "delivered", "d1": "unknown", "e1": "delivered"})
	})
}
