package compat

import (
	"regexp"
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

var deadlineInJSON = regexp.MustCompile(`"deadline":"[^"]+"`)

// moveDeadlines gives each command the time that it had left when it was recorded. An UPDATE would not reach the slot.
func (w *world) moveDeadlines(r sagaRecording) {
	move := func(deadline string) string {
		return w.text("select to_json($1::text::timestamptz + (now() - $2::text::timestamptz)) #>> '{}'", deadline, r.Time)
	}
	for i, row := range r.Tables["outbox"] {
		r.Tables["outbox"][i] = deadlineInJSON.ReplaceAllStringFunc(row, func(member string) string {
			return timeInJSON.ReplaceAllStringFunc(member, move)
		})
	}
}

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
		s.moveDeadlines(r)
		s.restoreTables(r.Tables)
		s.exec("select setval('outbox_n_seq', max(n)) from outbox; select setval('effects_n_seq', max(n)) from effects")
		hasValues(t, s.call(today, "show", sagaIDs...), "", r.Shown)
		for _, table := range tablesWithDueTimes {
			s.exec("update "+table+" set due_at = due_at + (now() - $1::text::timestamptz)", r.Time)
		}
		s.finish(today, today)
	})
}
