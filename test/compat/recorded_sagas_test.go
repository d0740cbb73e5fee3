package compat

import (
	"strings"
	"testing"
)

// sagaRecording is what the services of a release have left in their database.
type sagaRecording struct {
	Schema string
	Time   string
	Tables map[string][]string
	Shown  string // what Coordinator.Get has returned
}

var tablesWithDueTimes = []string{"coordinator.saga_instances", "coordinator.saga_timers", "participant.saga_barriers"}

// moveDeadlines gives each command the time that it had left at $1.
const moveDeadlines = `update outbox
	set payload = jsonb_set(payload::jsonb, '{deadline}', to_jsonb((payload->>'deadline')::timestamptz + (now() - $1::text::timestamptz)))
	where payload->>'deadline' is not null`

func recordSagas(t *testing.T, old *version) sagaRecording {
	w := newWorld(t)
	schema := w.call(old, "schema")
	newShop(w, schema).begin(old)
	w.exec("create index by_number on outbox (n); cluster outbox using by_number")
	return sagaRecording{
		Schema: schema,
		Time:   w.text("select now()::text"),
		Tables: w.dumpTables(append([]string{"outbox", "effects"}, tablesWithDueTimes...)...),
		Shown:  w.call(old, "show", sagaIDs...),
	}
}

// All recorded messages are published again, so the barriers must also keep those that were handled from
// taking effect twice.
func TestRecordedSagasFinish(t *testing.T) {
	eachOf(t, since(fourth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "sagas", func() sagaRecording { return recordSagas(t, old) })
		rows := func(table string) string { return strings.Join(r.Tables[table], "\n") }
		contains(t, rows("coordinator.saga_instances"), `"state":"running"`, `"state":"completed"`)
		contains(t, rows("participant.saga_barriers"),
			`"state":"held"`, `"state":"done"`, `"state":"confirmed"`, `"state":"undone"`)
		contains(t, rows("coordinator.saga_timers"), `"period":null`, `"period":"01:00:00"`)
		contains(t, rows("outbox"), "purchase.reserve.do", "purchase.reserve.confirm", "purchase.reply", `"changes"`)

		s := newShop(newWorld(t), r.Schema)
		s.ok(today, "init")
		s.restoreTables(r.Tables)
		s.exec("select setval('outbox_n_seq', max(n)) from outbox; select setval('effects_n_seq', max(n)) from effects")
		hasValues(t, s.call(today, "show", sagaIDs...), "", r.Shown)
		for _, table := range tablesWithDueTimes {
			s.exec("update "+table+" set due_at = due_at + (now() - $1::text::timestamptz)", r.Time)
		}
		s.exec(moveDeadlines, r.Time)
		s.finish(today, today)
	})
}
