package setup

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/replication"
)

// slotSQL returns the statement that creates a logical slot, for the given server_version_num. With failover, Postgres 17 and later
// can synchronize the slot to standbys.
func slotSQL(name string, version int, failover bool) string {
	if failover && version >= 170000 {
		return fmt.Sprintf("SELECT pg_catalog.pg_create_logical_replication_slot(%s, 'pgoutput', temporary => false, twophase => false, failover => true)",
			replication.QuoteLiteral(name))
	}
	return fmt.Sprintf("SELECT pg_catalog.pg_create_logical_replication_slot(%s, 'pgoutput')", replication.QuoteLiteral(name))
}

// createSlot creates the bridge's slot if it does not exist. Slot creation waits for open transactions, which may alter the publication.
// If one does, createSlot recreates the slot, because the first checkpoint must describe the publication as of the slot's start.
func (s *setup) createSlot(ctx context.Context) error {
	for {
		if err := s.ensureSlot(ctx, s.Database.Slot); err != nil || s.slot != nil {
			return err
		}
		before := s.publication.Membership
		if err := s.checkPublication(ctx); err != nil || before.Changed(s.publication.Membership) == "" {
			return err
		}
		if err := wal.DropSlot(ctx, s.conn, s.Database.Slot); err != nil {
			return fmt.Errorf("drop slot %q, to create it again: %w", s.Database.Slot, err)
		}
		s.did("dropped slot " + s.Database.Slot + " again, because the publication was altered meanwhile")
	}
}

// ensureSlot creates the named slot if it does not exist, which waits for all open transactions. Just before that, it stores a snapshot
// in s.snapshot. Every transaction visible in that snapshot committed before the slot's start LSN.
func (s *setup) ensureSlot(ctx context.Context, name string) error {
	_, err := replication.ReadSlot(ctx, s.conn, name)
	switch {
	case err == nil:
		s.detail("slot " + name + " exists")
		return nil
	case !errors.Is(err, replication.ErrNoSlot):
		return err
	}
	if err := s.conn.QueryRow(ctx, `/* walferry:before */ select pg_current_snapshot()::text`).Scan(&s.snapshot); err != nil {
		return fmt.Errorf("read the present snapshot: %w", err)
	}
	if !strings.HasSuffix(s.snapshot, ":") { // a snapshot lists the open transactions after its last colon
		s.did("waits for transactions that are open, to create slot " + name)
	}
	if _, err := s.conn.Exec(ctx, slotSQL(name, s.server.Version, !s.Database.SlotWithoutFailover)); err != nil {
		if ctx.Err() != nil {
			<-s.conn.PgConn().CleanupDone() // wait until pgconn cancels the statement, or Postgres would still create a slot that nobody reads
			return replication.OpenTransactionsError("slot %q was not created in time: it waits for transactions that were open before", name)
		}
		return s.explain(fmt.Errorf("create slot %q: %w", name, err), replication.GrantSQL(ctx, s.owner, s.conn.Config().User))
	}
	s.did("created slot " + name)
	return nil
}

// checkUnread fails if the slot has been read from. Only for an unread slot may a first checkpoint claim that everything before it is
// published. Such a slot is left by a failed `walferry init`, or by a DBA who creates it by hand.
func (s *setup) checkUnread(ctx context.Context) error {
	read, err := s.slot.WasRead(ctx, s.owner)
	if err == nil && read {
		err = s.NoCheckpoint()
	}
	return err
}

func (s *setup) noteRisks(ctx context.Context) error {
	found, err := wal.Risks(ctx, s.DB, s.conn)
	for _, f := range found {
		report := s.did
		if f.Status == finding.Note {
			report = s.detail
		}
		report(f.Label() + ": " + f.Sentence())
	}
	return err
}
