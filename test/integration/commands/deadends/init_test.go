package deadends

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// A script runs init before each start, so its last line is the first advice after a fault.
func TestInitAdvisesOnlyARunThatStarts(t *testing.T) {
	t.Parallel()
	for _, c := range []cell{{site.WAL, "webhook"}, {site.Polling, "webhook"}} {
		for _, f := range append([]fault{{"none", nil, func(*shop) {}}}, faults...) {
			if f.only != nil && !f.only(c) {
				continue
			}
			t.Run(c.String()+"/"+f.name, func(t *testing.T) {
				t.Parallel()
				s := newShop(t, c)
				f.cause(s)
				if s.hasTable() {
					s.write(1)
				}
				s.followInit()
				s.Run().AwaitState("streaming")
				s.write(1)
				s.awaitRows()
			})
		}
	}
}

// followInit runs init, and then the repair if its last line names that.
func (s *shop) followInit() {
	p := s.Start("init", "--backfill", "--if-new")
	p.Wait()
	switch last := lastLine(p.Output()); {
	case strings.Contains(last, "next: start or reload `walferry run`"):
	case strings.Contains(last, "`walferry repair`") && !strings.Contains(p.Output(), "Once the bridge runs"):
		s.Do(0, "repair --yes --backfill", "walferry cannot start")
	default:
		s.T.Fatal("init names no step that can come next")
	}
}

func TestInitBesideARunningBridge(t *testing.T) {
	t.Parallel()
	s := newShop(t, cell{site.WAL, "webhook"})
	bridge := s.Run()
	bridge.AwaitState("streaming")
	s.Do(0, "init", "next: start or reload `walferry run`")

	s.Exec("DROP TABLE outbox; " + migration)
	s.write(1)
	s.Do(0, "init", "next: `walferry repair`")
	bridge.Wait()
	s.awaitFreeSlot()
	s.followInit()
	s.awaitRows()
}
