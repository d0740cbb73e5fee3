package mirror

import (
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// start starts the bridge, and reports whether it streams. Otherwise it has exited.
func (s *shop) start(command string) bool {
	s.bridge = s.Start(strings.Fields(command)...)
	site.Await(s.T, "the bridge to stream or exit", func() error {
		if state := s.bridge.Status()["state"]; state != "streaming" && !s.bridge.Ended() {
			return fmt.Errorf("it is %v", state)
		}
		return nil
	})
	return !s.bridge.Ended()
}

// move follows the guide's steps for a move. finishMirror is the third, and flags are added to the start.
func (s *shop) move(finishMirror func(), flags string) {
	steps := s.commands("Move", 3)
	s.Do(0, steps[0])
	s.bridge.Stop()
	s.write(10)
	finishMirror()
	s.use(s.new)
	if !s.start(steps[1] + " " + flags) {
		s.T.Fatal("the bridge has exited")
	}
	s.await(s.new)
	s.expectPlan(plan{Rows: 100, Repeats: 100})
	s.Do(exitDefects, "reconcile", "already have 100 of the missing events")

	s.Do(0, steps[2])
	s.Do(0, "reconcile")
	s.Do(0, "reconcile --repair")
	s.repair("repair")
	s.bridge.Stop()
	s.bridge = s.Run()
	s.write(10)
	s.await(s.new)
	s.expectPlan(plan{})
	s.expectOnce(101)
}

// lag publishes 20 events that are not mirrored. With a slot, the last loses its row.
func (s *shop) lag() {
	s.write(20)
	s.await(s.old)
	if s.database != polled {
		s.Exec("DELETE FROM outbox WHERE payload::text = $1", fmt.Sprint(s.written))
	}
}

// failOver follows the guide's steps for a failover, after lag. It reports whether the checkpoint had to be restored.
func (s *shop) failOver() (restored bool) {
	steps := s.commands("Fail over", 5)
	s.bridge.Kill()
	mirrored := s.records(s.new, s.events())
	const waiting = 10
	s.write(waiting)
	s.use(s.new)

	announced := 0
	restored = !s.start(steps[0])
	if restored {
		announced += s.repair(steps[1]).Repeats
		if !s.start(steps[2]) {
			s.T.Fatal("the bridge has exited again")
		}
	}
	announced += s.repair(steps[3]).Repeats
	// Consumers of the old cluster may have all events but those that were waiting.
	repeats := len(s.records(s.new, s.events())) - len(mirrored) - waiting
	s.T.Logf("%d repeats, %d announced", repeats, announced)
	if repeats > announced {
		s.T.Errorf("got %d repeats, want at most the %d that were announced", repeats, announced)
	}
	s.expectPlan(plan{})

	if s.database != polled {
		position := brokers.MessageOf(mirrored[len(mirrored)-1]).Headers["walferry-position"]
		s.Do(0, strings.Replace(steps[4], "POSITION", position, 1))
	}
	copies := s.copies(s.new)
	for n := 1; n <= s.written; n++ {
		if copies[fmt.Sprint(n)] == 0 {
			s.T.Fatalf("event %d is lost", n)
		}
	}
	return restored
}

func (s *shop) pruneAll() {
	s.T.Helper()
	site.Await(s.T, "prune to delete all rows", func() error {
		s.Do(0, "prune --keep 1ms")
		if n := s.Query("SELECT count(*) FROM outbox"); n != "0" {
			return fmt.Errorf("%s are left", n)
		}
		return nil
	})
}
