package tables

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

// Somebody adds tables to the publication by hand, while a transaction writes to one of them. Its first row is never sent.
func TestATableThatWasAddedByHand(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Exec("CREATE TABLE added (LIKE outbox INCLUDING ALL); CREATE TABLE untouched (LIKE outbox INCLUDING ALL)")
	insert := func(key string) string {
		return "INSERT INTO added (aggregatetype, aggregateid, type, payload) VALUES ('order', '" + key + "', 'T', '1')"
	}
	early := w.Postgres().Another()
	w.Postgres().On(early, "BEGIN", insert("a"))
	w.Exec("ALTER PUBLICATION walferry ADD TABLE added, untouched")
	w.Configure("added", "untouched")
	r := w.Run("")
	r.AwaitState("streaming")
	w.Postgres().On(early, insert("b"), "COMMIT")
	w.Exec(insert("c"))
	w.AwaitCaughtUp()
	if _, report := w.Commands().Reconcile(true); len(report) != 1 {
		t.Errorf("reconcile --repair says %+v, want the one row that is missing", report)
	}
	r.Drain()
	if said := r.Log.String(); strings.Count(said, "the table is new to this slot") != 1 || !strings.Contains(said, `"table":"\"public\".\"added\""`) || !strings.Contains(said, "walferry repair") {
		t.Errorf("the log says %s, want one warning, of the table that was written to", said)
	}
	keys := ""
	for _, e := range w.Published("order") {
		keys += e.Key + " "
	}
	if keys != "b c a " {
		t.Errorf("published %q, want b c a", keys)
	}
	again := w.Run(w.Postgres().WALEnd())
	if err := again.Wait(); err != nil || strings.Contains(again.Log.String(), "new to this slot") {
		t.Errorf("the next run ends with %v and says %s", err, again.Log)
	}
}
