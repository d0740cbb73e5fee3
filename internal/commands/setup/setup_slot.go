package setup

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/internal/wal/catchup"
	"github.com/walferry/walferry/replication"
)

// createSlot creates the bridge's slot if it does not exist. Slot creation
// waits for open transactions, which may alter the publication. If one does,
// createSlot recreates the slot, because the first checkpoint must describe the
// publication as of the slot's start.
func (s *setup) createSlot(ctx context.Context) error {
	for {
		if err := s.ensureSlot(ctx, s.DB.Database.Slot); err != nil || s.slot != nil {
			return err
		}
		before := s.publication.Membership
		if err := s.checkPublication(ctx); err != nil || before.Changed(s.publication.Membership) == "" {
			return err
		}
		if err := wal.DropSlot(ctx, s.conn, s.DB.Database.Slot); err != nil {
			return fmt.Errorf("drop slot %q, to create it again: %w", s.DB.Database.Slot, err)
		}
		s.did("dropped slot " + s.DB.Database.Slot + " again, because the publication was altered meanwhile")
	}
}

// ensureSlot creates the named slot if it does not exist, which waits for all
// open transactions. Just before that, it stores a snapshot in s.snapshot.
// Every transaction visible in that snapshot committed before the slot's start
// LSN.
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
	// A snapshot lists the open transactions after its last colon.
	if !strings.HasSuffix(s.snapshot, ":") {
		s.did("waits for transactions that are open, to create slot " + name)
	}
	if _, err := s.conn.Exec(ctx, slotSQL(name, s.server.Version, !s.DB.Database.SlotWithoutFailover)); err != nil {
		if ctx.Err() != nil {
			// Wait until pgconn cancels the statement, or Postgres would still
			// create a slot that nobody reads.
			<-s.conn.PgConn().CleanupDone()
			return replication.OpenTransactionsError("slot %q was not created in time: it waits for transactions that were open before", name)
		}
		return s.explain(fmt.Errorf("create slot %q: %w", name, err), replication.GrantSQL(ctx, s.owner, s.conn.Config().User))
	}
	s.did("created slot " + name)
	return nil
}

// slotSQL returns the statement that creates a logical slot, for the given
// server_version_num. With failover, Postgres 17 and later can synchronize the
// slot to standbys.
func slotSQL(name string, version int, failover bool) string {
	if failover && version >= 170000 {
		return fmt.Sprintf("SELECT pg_catalog.pg_create_logical_replication_slot(%s, 'pgoutput', temporary => false, twophase => false, failover => true)",
			pg.QuoteLiteral(name))
	}
	return fmt.Sprintf("SELECT pg_catalog.pg_create_logical_replication_slot(%s, 'pgoutput')", pg.QuoteLiteral(name))
}

// checkUnread fails if the slot has been read from. Only for an unread slot may
// a first checkpoint claim that everything before it is published. Such a slot
// is left by a failed `walferry init`, or by a DBA who creates it by hand.
func (s *setup) checkUnread(ctx context.Context) error {
	read, err := s.slot.WasRead(ctx, s.owner)
	if err == nil && read {
		err = s.DB.NoCheckpoint()
	}
	return err
}

// slotCreator opens a replication connection, for what SQL cannot do with
// slots.
func (s *setup) slotCreator(ctx context.Context) (*replication.SlotCreator, error) {
	cfg, err := s.DB.PG.Target(ctx)
	if err != nil {
		return nil, err
	}
	creator, err := replication.NewSlotCreator(ctx, cfg, s.server)
	if err == nil {
		creator.WithoutFailover = s.DB.Database.SlotWithoutFailover
	}
	return creator, err
}

// endFailover applies slot_without_failover to slots that were created before
// it was set. They keep their positions. Without the option, slots stay as they
// are: somebody else may have made them.
func (s *setup) endFailover(ctx context.Context) error {
	if !s.DB.Database.SlotWithoutFailover {
		return nil
	}
	for _, name := range []string{s.DB.Database.Slot, s.DB.Database.RetentionName()} {
		if err := s.endFailoverOf(ctx, name); err != nil && !errors.Is(err, replication.ErrNoSlot) {
			return err
		}
	}
	return nil
}

func (s *setup) endFailoverOf(ctx context.Context, name string) error {
	failover, err := replication.ReadFailover(ctx, s.conn, name)
	if err != nil || !failover.On {
		return err
	}
	slot, err := replication.ReadSlot(ctx, s.conn, name)
	if err != nil {
		return err
	}
	if slot.Active {
		return hint.Errorf("stop every walferry, and run `walferry init` again", "failover of slot %q cannot be turned off while it is read by %s", name, slot.Holder)
	}
	creator, err := s.slotCreator(ctx)
	if err != nil {
		return err
	}
	defer creator.Close(ctx)
	if err = creator.SetFailover(ctx, name); err == nil {
		s.did("turned failover off for slot " + name)
	}
	return err
}

// ensureRetention creates the slot that retains WAL for replays, if one is
// configured, and says what can be replayed. Publishing does not need that
// slot, so a server without room for it is only a warning.
func (s *setup) ensureRetention(ctx context.Context) error {
	name := s.DB.Database.RetentionSlot()
	if name == "" {
		return nil
	}
	switch created, err := wal.EnsureRetention(ctx, s.DB, s.conn, s.server, s.did); {
	case errors.Is(err, wal.ErrNoSpareSlot):
		s.did("warning: no WAL is kept for replays, because " + err.Error() + ". Then run `walferry init` again")
		return nil
	case err != nil:
		return err
	case !created:
		s.detail("slot " + name + " exists")
	case s.slot != nil && s.slot.Active:
		s.did("if retain is new in the configuration, run `walferry reload` to apply its limits")
	}
	return s.describeRetention(ctx, name)
}

// describeRetention says how far back a replay reaches and what that costs, and
// warns of settings that are in its way.
func (s *setup) describeRetention(ctx context.Context, name string) error {
	slot, err := replication.ReadSlot(ctx, s.conn, name)
	if err != nil {
		return err
	}
	limits := s.DB.Database.Retain
	size, age := limits.MaxBytes.String(), strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(limits.MaxAge.String())
	reach, cost := age+" or "+size+" of WAL, whichever is less", config.RetainCost(limits)
	switch {
	case limits.MaxBytes == 0:
		reach, cost = age, "disk for all WAL of that time"
	case limits.MaxAge == 0:
		reach = size + " of WAL"
	}
	s.detail(fmt.Sprintf("`walferry replay` reaches back %s, but not before %s", reach, slot.ConfirmedFlush))
	s.detail("that costs Postgres one more slot, and " + cost + " while walferry runs; retain in the configuration changes it")
	if err := wal.RetentionRisk(slot, limits, wal.RetainEvery); err != nil {
		s.did("warning: " + err.Error())
	}
	spare, err := s.ask(ctx, "spare slots", `/* walferry:spare */ select count(*) < current_setting('max_replication_slots')::int
		from pg_catalog.pg_replication_slots where not temporary`)
	if err == nil && !spare {
		s.did("warning: there is no spare slot, which `walferry replay` and `walferry repair` need while they run. " + wal.MoreSlots)
	}
	return err
}

// prepareCatchUp lets the role limit the temporary files of a catch-up, if
// there is an administrator who can grant that. It tells the user what a
// catch-up still lacks. The bridge also works without one.
func (s *setup) prepareCatchUp(ctx context.Context) error {
	if !s.DB.Database.CatchesUp() {
		return nil
	}
	role := s.conn.Config().User
	if s.DB.Admin != nil && s.server.Version >= 150000 {
		missing, err := s.ask(ctx, "role "+s.role, `/* walferry:role */ select not has_parameter_privilege($1, 'temp_file_limit', 'SET')`, role)
		if err != nil {
			return err
		}
		if missing {
			// If the grant fails, the note below has the statement.
			if err := searchpath.Exec(ctx, s.owner, catchup.GrantSQL(role)); err == nil {
				s.granted("let role " + s.role + " set temp_file_limit, to catch up")
			}
		}
	}
	_, err := wal.CatchUpConfig(s.DB).Check(ctx, &s.server)
	if e, ok := errors.AsType[*hint.Error](err); ok {
		s.detail("note: a backlog will be streamed, which is slower, because " + e.Reason + ". To change that: " + e.Hint)
	}
	return nil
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
