package delivery

import (
	"context"
	"fmt"
	"maps"

	"github.com/jackc/pgx/v5"
)

// A walsender of Postgres 14 that has skipped a row of an unpublished table keeps skipping that table after it is attached as a partition.
// So updatedPart doubts all rows of such a partition, also future ones: part.Added.Until is forever. A new walsender ends that doubt.

// StaleUntil returns the transaction ID that checkpoints must reach before a new walsender sends the rows of all parts. It returns 0 if the
// present walsender skips no part.
func (s *Streak) StaleUntil() (until uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.parts {
		if p.mayBeSkipped() {
			until = max(until, p.Added.By+1)
		}
	}
	return until
}

func (p part) mayBeSkipped() bool { return p.Added.Until == forever }

// Renewed notes that the walsender is new, so that it skips no part that was attached before the checkpoint.
func (s *Streak) Renewed(ctx context.Context, conn *pgx.Conn) error {
	if s.StaleUntil() == 0 {
		return nil
	}
	var next uint64
	if err := conn.QueryRow(ctx, `/* walferry:next */ select `+nextSQL).Scan(&next); err != nil {
		return fmt.Errorf("read the next transaction ID: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endSkipping(s.Reached, func(change) change { return change{By: next - 1, Until: next} })
	return nil
}

// endSkipping ends the doubt about the future rows of each skipped part that was attached by a transaction below before. limit returns the part's
// new Added, which covers only the rows that may have been skipped. The caller holds s.mu.
func (s *Streak) endSkipping(before uint64, limit func(change) change) {
	s.parts = maps.Clone(s.parts)
	for oid, p := range s.parts {
		if p.mayBeSkipped() && p.Added.By < before {
			p.Added = limit(p.Added)
			s.parts[oid] = p
			s.encoded = nil
			s.changed = true
		}
	}
}
