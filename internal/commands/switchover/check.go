package switchover

import (
	"context"

	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
)

// checkPossible finds the reasons against a switch while the pollers still run.
func (s *switchover) checkPossible(ctx context.Context, p *progress) error {
	if err := s.polled.Inspect(ctx, s.conn); err != nil {
		return err
	}
	if err := s.refuseWhere(ctx); err != nil {
		return err
	}
	if err := s.checkProgress(ctx, p); err != nil {
		return err
	}
	return s.checkRoom(ctx)
}

// refuseWhere fails if a table has progress.where. The slot would not send the rows that are held back, and would hold
// back no later one.
func (s *switchover) refuseWhere(ctx context.Context) error {
	for i := range s.polled.Tables {
		t := &s.polled.Tables[i]
		if t.Progress.Where == "" {
			continue
		}
		n, err := t.HeldBack(ctx, s.conn)
		if err != nil {
			return err
		}
		return hint.Errorf("keep polling if events must wait. Otherwise wait for those rows, or mark or delete them; then remove progress.where and restart walferry",
			"the WAL has no condition, and each new row is published at once: progress.where of table %s holds back %s row{|s} now", t.SQLName(), n)
	}
	return nil
}

// checkProgress fails if the progress does not belong to these tables, or if nothing may be published.
func (s *switchover) checkProgress(ctx context.Context, p *progress) error {
	if state.PauseOf(p.values, s.polled.Key).Err() != nil {
		return hint.Errorf("`walferry resume`", "the database is paused, and the switch would publish its pending rows")
	}
	return s.polled.Check(ctx, s.conn, &p.record, p.values)
}

// checkRoom fails unless the temporary slot and its copy both fit. The copy is made after the fence, where a failure
// stops all events. The temporary slot of a run that was just killed does not count.
func (s *switchover) checkRoom(ctx context.Context) error {
	var spare int
	err := s.conn.QueryRow(ctx, `/* walferry:spare */ select current_setting('max_replication_slots')::int - count(*) as spare
		from pg_catalog.pg_replication_slots where not temporary`).Scan(&spare)
	if err == nil && spare < 2 {
		err = hint.Errorf("drop a slot that nobody needs, or raise max_replication_slots and restart Postgres",
			"the switch needs room for two slots, and the server has room for %d", spare)
	}
	return err
}

// rehearse is the rest of a dry run.
func (s *switchover) rehearse(ctx context.Context, p *progress) error {
	if s.DB.Admin == nil { // with an administrator, the role gets the right to replicate only in the real run
		creator, err := s.connectWalsender(ctx)
		if err != nil {
			return err
		}
		defer creator.Close(ctx)
	}
	limited, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	if err := setup.CheckBeforeSlot(limited, s.wal); err != nil {
		return err
	}
	rows, err := s.openRows(ctx, "", p)
	if err != nil {
		return err
	}
	defer rows.close(ctx)
	pending, writes, err := s.checkPending(ctx, rows)
	if err != nil {
		return err
	}
	s.tell("would create publication %s unless it exists, stop the pollers permanently, create slot %s, and publish the pending rows, currently %d",
		pg.QuoteIdentifier(s.Publication), s.wal.Database.Slot, pending)
	writes.SystemID = s.server.SystemID
	return writes.Check(ctx, s.wal, s.Say)
}
