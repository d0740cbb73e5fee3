package repair

import (
	"strings"
	"testing"

	"github.com/creack/pty"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func (s *shop) atQuestion(line, sql string) *site.Process {
	return s.duringQuestion(line, func() { s.Exec("SET lock_timeout = '5s';" + sql) })
}

// duringQuestion calls do while a command waits at its question, which must be its only one. It then answers yes.
func (s *shop) duringQuestion(line string, do func()) *site.Process {
	s.T.Helper()
	keyboard, terminal, err := pty.Open()
	s.Check(err)
	defer keyboard.Close()
	defer terminal.Close()
	p := s.launch(line, terminal, nil)
	p.AwaitOutput("[y/n]")
	do()
	_, err = keyboard.WriteString("y\ny\n")
	s.Check(err)
	p.Wait()
	if n := strings.Count(p.Output(), "[y/n]"); n != 1 {
		s.T.Errorf("got %d questions, want 1", n)
	}
	return p
}

func TestAQuestionHoldsNoLock(t *testing.T) {
	t.Parallel()
	const rewrite = "ALTER TABLE outbox ALTER payload TYPE jsonb"
	olderRow := func(s *shop) {
		s.configure()
		s.Write("b1")
	}
	stopped := func(s *shop) {
		s.start()
		s.stop()
	}
	for name, c := range map[string]struct {
		broker       func(*site.Site) site.Broker
		prepare      func(*shop)
		command, sql string
		sent         int
	}{
		"column, read back":    {brokers.JetStream, (*shop).missRow, "repair", addColumn, 1},
		"partition, read back": {brokers.JetStream, (*shop).missRow, "repair", addPartition, 1},
		"rewrite, read back":   {brokers.JetStream, (*shop).missRow, "repair", rewrite, 1},
		"column":               {brokers.Webhook, (*shop).missRow, "repair", addColumn, 1},
		"partition":            {brokers.Webhook, (*shop).missRow, "repair", addPartition, 1},
		"lost slot":            {brokers.Webhook, (*shop).loseSlot, "repair", addPartition, 1},
		"init":                 {brokers.Webhook, olderRow, "init", addColumn, 1},
		"drop":                 {brokers.Webhook, stopped, "drop --tables", addColumn, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, c.broker)
			c.prepare(s)
			s.atQuestion(c.command, c.sql).Exit(0)
			if got := s.delivered()["b1"]; got != c.sent {
				t.Errorf("got the event %d times, want %d", got, c.sent)
			}
		})
	}
}

func TestARepairPublishesNoMoreThanAgreed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		broker  func(*site.Site) site.Broker
		prepare func(*shop)
	}{
		"read back": {brokers.JetStream, (*shop).missRow},
		"webhook":   {brokers.Webhook, (*shop).missRow},
		"lost slot": {brokers.Webhook, (*shop).loseSlot},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, c.broker)
			c.prepare(s)
			s.atQuestion("repair", s.stage("c1", -2)).Exit(1, "nothing was published", "`walferry repair` again")
			s.Expect("a1")
			s.Do(0, "repair --yes")
			s.await("b1 c1")
		})
	}
}

func TestARestorationNamesTheRowsSinceItsQuestion(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.JetStream)
	s.loseSlot()
	s.atQuestion("repair", insertWithin("outbox", "5s")).Exit(0, "1 row will be published", "2 rows are missing by now")
	s.Expect("a1 b1 w1")
}
