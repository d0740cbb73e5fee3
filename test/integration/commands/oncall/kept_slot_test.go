package oncall

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// Patroni creates a missing slot again after a promotion, and the promoted server has statistics of its own.
func TestRowsArePrunedAfterARecoveryOnARecreatedSlot(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{database: "keep: 1h"})
	s.lead().Stop()
	s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
	s.write("order")
	s.Exec("SELECT pg_drop_replication_slot($1), pg_stat_reset()", s.Name)
	s.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", s.Name)
	older, _ := s.begin()
	p := s.Run("--recover")
	p.AwaitOutput("for the transactions that are open now")
	writer, _ := s.begin()
	_, err := writer.Exec(t.Context(), site.InsertOutbox, "during", "{}")
	s.Check(err)

	s.Check(older.Close(t.Context()))
	p.AwaitState("streaming")
	_, err = writer.Exec(t.Context(), "COMMIT")
	s.Check(err)
	s.CaughtUp()
	s.Do(0, "reconcile")
	s.Exec("SELECT pg_sleep(1)")
	said := s.Do(0, "prune --keep 1s")
	if s.Query("SELECT count(*) FROM outbox") != "0" {
		t.Errorf("rows remain: %s", said)
	}
}
