package nats

import (
	"errors"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// With polling, prune needs no bridge, so nobody else may have noticed the loss.
func TestPruneAndTailSeeAReplacedStream(t *testing.T) {
	t.Parallel()
	w, s := shared(t), site.New(t)
	s.Configure(`databases: [{name: $NAME, dsn: '$DSN', source: poll, outbox: [{table: outbox, time_column: created_at, topic: '` + w.name + `.{aggregatetype}'}]}]
sink: {nats: {url: '` + w.URL() + `', stream: {name: ` + w.name + `}}}`)
	s.Do(0, "init")
	bridge := s.Run()
	insert(s, 1, 2)
	w.awaitMessages(2)
	bridge.Stop()
	tail := s.Start("tail")
	tail.AwaitOutput("following")
	for range 2 { // only the repair has published to the second stream
		must(t, w.js.DeleteStream(t.Context(), w.name))
		s.Do(0, "init", "created stream")
		s.Do(0, "prune --keep 1ms", "stream "+w.name+" was deleted", "deleted 0 rows")
		counts(s, 0, "--repair", map[string]int{"repaired": 2})
	}
	tail.AwaitOutput("was deleted")
	tail.AwaitOutput(w.name + ".order")
	site.Await(t, "prune to delete the repaired rows", func() error {
		s.Do(0, "reconcile --repair")
		said := s.Do(0, "prune --keep 1ms")
		if s.Query("SELECT count(*) FROM outbox") != "0" {
			return errors.New(said)
		}
		return nil
	})
}

// A row that was marked before walferry's first mark may be walferry's own, from before a move. A repair cannot look for its message.
func TestARepairDoesNotSettleEarlierMarksAfterALoss(t *testing.T) {
	t.Parallel()
	w, s := shared(t), site.New(t)
	s.Configure(`databases: [{name: $NAME, dsn: '$DSN', source: poll, outbox: [{table: outbox, time_column: created_at, topic: '` + w.name + `.{aggregatetype}',
  progress: {by: timestamp, column: sent_at}}]}]
sink: {nats: {url: '` + w.URL() + `', stream: {name: ` + w.name + `}}}`)
	s.Do(0, "init")
	insert(s, 1, 1)
	s.Exec("UPDATE outbox SET sent_at = now()")
	bridge := s.Run()
	insert(s, 2, 2)
	w.awaitMessages(1)
	bridge.Stop()
	must(t, w.js.DeleteStream(t.Context(), w.name))
	s.Do(0, "init", "created stream")
	pruneTo := func(want, command string) {
		site.Await(t, "prune to reach all rows", func() error {
			s.Do(0, command)
			said := s.Do(0, "prune --keep 1ms")
			got := s.Query("SELECT count(*) FROM outbox")
			if got < want {
				t.Fatalf("%s rows are left, want %s: %s", got, want, said)
			}
			if got != want {
				return errors.New(said)
			}
			return nil
		})
	}
	pruneTo("1", "reconcile --repair")
	pruneTo("1", "reconcile --repair")
	pruneTo("0", "settle --assume-delivered")
}

func TestStatusAndDoctorShowAReplacedStream(t *testing.T) {
	t.Parallel()
	w, s := shared(t), site.New(t)
	s.Configure(`databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: $NAME, outbox: [{table: outbox, topic: '` + w.name + `.{aggregatetype}'}]}]
sink: {nats: {url: '` + w.URL() + `', stream: {name: ` + w.name + `}}}`)
	s.Do(0, "init")
	bridge := s.Run()
	insert(s, 1, 2)
	s.CaughtUp()
	must(t, w.js.DeleteStream(t.Context(), w.name))
	s.Do(0, "init", "created stream")
	insert(s, 3, 3)
	const lost = "has lost events that it had acknowledged"
	bridge.AwaitOutput(lost)
	s.CaughtUp()
	s.Env = append(s.Env, "SITE_ADMIN="+bridge.Admin)
	s.Do(0, "status", "last loss", lost)
	site.Await(t, "doctor to warn", func() error { // the doubt is stored with a checkpoint
		if doctor := s.Start("doctor"); doctor.Wait() != 1 || !strings.Contains(doctor.Stdout(), "consumers may not have these events") {
			return errors.New(doctor.Output())
		}
		return nil
	})
}
