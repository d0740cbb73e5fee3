package bounds

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const deadLetters = "on_poison: dead_letter"

// fillState gives a shop an open dead letter, a pause and, with a slot, a saved checkpoint. It returns the position of the letter.
func (s *shop) fillState(source string) (position string) {
	bridge := s.Run()
	s.writePoison("bad")
	s.write("good")
	s.await("good")
	s.Do(0, "pause")
	bridge.Stop()
	if source == fromWAL {
		s.Do(0, "checkpoint save kept")
	}
	return s.store.Query("SELECT position FROM walferry_state.dead_letters")
}

// mustLeaveAlone runs each command of staging that could change the state, which belongs to production.
func mustLeaveAlone(production, staging *shop, source, letter string) {
	const state = `SELECT (SELECT string_agg(key || ' ' || md5(value), ', ' ORDER BY key) FROM walferry_state.checkpoints) ||
		(SELECT '; open letters: ' || count(*) FROM walferry_state.dead_letters WHERE outcome = '')`
	t, want := production.T, production.store.Query(state)
	unchanged := func(command string) {
		if got := production.store.Query(state); got != want {
			t.Fatalf("after %s the state is %s, want %s", command, got, want)
		}
	}
	staging.Do(0, "drop --yes --tables", "stay: ")
	unchanged("drop")
	refused := []string{"resume", "pause --reason staging", "dlq retry --discard " + letter, "dlq add " + letter, "dlq purge"}
	if source == fromWAL {
		refused = append(refused, "checkpoint save kept --replace", "checkpoint forget kept")
	}
	for _, command := range refused {
		staging.Do(1, command, "are not this database's")
		unchanged(command)
	}
	if code := staging.Start("settle", "--assume-delivered", "--timeout", "1s").Wait(); code == 0 {
		t.Error("settle has succeeded")
	}
	unchanged("settle")

	production.Do(0, "resume --wait 1ms")
	production.Do(0, "dlq retry --discard "+letter)
	production.Do(0, "drop --yes --tables", "dropped checkpoints", "dropped dead letters")
}

func TestAnotherDeploymentLeavesTheStateAlone(t *testing.T) {
	onEachSource(t, func(t *testing.T, source string) {
		for name, other := range map[string]string{"wal": fromWAL, "poll": polled} {
			t.Run("beside "+name, func(t *testing.T) {
				t.Parallel()
				production := newShop(site.New(t))
				production.store = site.New(t)
				production.configure(source, deadLetters).Do(0, "init")
				letter := production.fillState(source)
				staging := &shop{site.On(t, site.Postgres(t, servers.PostgresOptions{})), production.name, production.store}
				mustLeaveAlone(production, staging.configure(other, deadLetters), other, letter)
			})
		}
	})
}

// A copy has the system identifier of the original, and its progress of polling.
func TestACopyLeavesTheStateAlone(t *testing.T) {
	onEachSource(t, func(t *testing.T, source string) {
		original := site.Postgres(t, servers.PostgresOptions{})
		production := newShop(site.On(t, original))
		production.store = site.New(t)
		production.configure(source, deadLetters).Do(0, "init")
		clone, err := original.Standby(t.Context(), servers.StandbyOptions{Slot: "clone"})
		production.Check(err)
		t.Cleanup(func() { _ = clone.Close() })
		production.Check(clone.Promote(t.Context()))
		letter := production.fillState(source)
		staging := &shop{site.On(t, clone), production.name, production.store}
		staging.DSN = clone.DSN(production.Name)
		mustLeaveAlone(production, staging.configure(source, deadLetters), source, letter)
	})
}
