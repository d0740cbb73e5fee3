package nats

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// countRequests returns a function that tells how many requests JetStream's API has got since its last call. It leaves out those for
// one sequence: they verify a message that was sent again because a busy server answered late.
func (w *world) countRequests() func() int {
	sub, err := w.js.Conn().SubscribeSync("$JS.API.>")
	must(w.t, err)
	verifies := regexp.MustCompile(`^\{"seq":\d+\}$`)
	return func() (n int) {
		must(w.t, w.js.Conn().Flush())
		pending, _, err := sub.Pending()
		must(w.t, err)
		for range pending {
			m, err := sub.NextMsg(site.Patience)
			must(w.t, err)
			if !verifies.Match(m.Data) {
				n++
			}
		}
		return n
	}
}

func TestNoCommandAsksForEachSubject(t *testing.T) {
	t.Parallel()
	const subjects = 2000
	w := own(t, servers.NATSOptions{})
	s := w.site("", "time_column: created_at", "")
	write := func() {
		s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order.' || n, n, 'placed', '1' FROM generate_series(1, $1::int) n", subjects)
	}
	requests := w.countRequests()
	cheap := func(what string, do func()) {
		requests()
		do()
		if n := requests(); n == 0 || n > subjects/4 {
			t.Errorf("%s has made %d requests for %d subjects", what, n, subjects)
		}
	}
	command := func(line string, parts ...string) { cheap(line, func() { s.Do(0, line, parts...) }) }
	s.Do(0, "init")
	write()
	command("run --until-lsn " + s.Query("SELECT pg_current_wal_lsn()"))
	bridge := s.Run()
	cheap("reconcile", func() { counts(s, 0, "", map[string]int{"rows": subjects, "records": subjects, "missing": 0}) })
	id := s.Query("SELECT id FROM outbox WHERE aggregateid = '999'")
	s.Exec("DELETE FROM outbox WHERE aggregateid = '999'") // only the row tells the subject
	command("find --all "+id, w.name+".order.999")
	command("replay --from-table")
	command("prune --keep 1h")
	bridge.Stop()
	write()
	site.Await(t, "the slot to be free", func() error {
		_, err := s.Connect().Exec(t.Context(), "SELECT pg_drop_replication_slot($1)", s.Name)
		return err
	})
	command("recover")
	w.awaitMessages(2 * subjects)

	tail := s.Start("tail")
	tail.AwaitOutput("following")
	sink := open(t, w.broker(), w.config())
	for i := range 3 {
		sink.send(typed(order("a", i), fmt.Sprint("new.", i))).flush()
		tail.AwaitOutput(fmt.Sprint(w.name, ".new.", i))
	}
	if got := strings.Count(tail.Stdout(), w.name+"."); got != 3 {
		t.Errorf("tail shows %d events, want 3", got)
	}
}

func TestSubjectsWithoutAStreamAreNotLookedUpOneByOne(t *testing.T) {
	t.Parallel()
	const subjects = 2000
	w := own(t, servers.NATSOptions{})
	requests, s := w.countRequests(), open(t, w.broker(), w.config())
	for i := range subjects {
		s.send(typed(order(fmt.Sprint(i), i), fmt.Sprint("order.", i)))
	}
	s.awaitBlocked("no stream takes subject", 0)
	w.stream(nil)
	s.flush()
	if n := requests(); n > subjects/4 {
		t.Errorf("it has made %d requests for %d subjects", n, subjects)
	}
	w.awaitMessages(subjects)
}
