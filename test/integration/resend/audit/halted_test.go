package audit

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestNoCommandWaitsForAHaltedBridge(t *testing.T) {
	with(t, []site.Source{site.WAL, site.Polling}, func(s *shop) {
		s.create("")
		s.SetUp(audited, timed, site.Keys{Sink: "max_record: 1KiB"})
		s.Exec("INSERT INTO outbox (payload) VALUES (to_json(repeat('x', 1500)))")
		early := s.Start("reconcile", "--timeout", "30s")
		early.AwaitOutput("start `walferry run`")
		s.Run().AwaitState("failed")
		early.Exit(1, "has halted: event ")

		commands := []string{"reconcile", "repair --yes", "settle --assume-delivered"}
		if !s.Source.Polls { // with polling, these do not need the bridge
			commands = append(commands, "audit", "prune --keep 1d")
		}
		for _, command := range commands {
			s.Do(1, command+" --timeout 5s", "has halted: event ", "walferry dlq add")
		}
		s.Do(0, "dlq add "+s.Query("SELECT id FROM outbox"))
		s.Do(0, "repair --yes")
	})
}
