// Package setup creates what a bridge needs in Postgres: the outbox tables, the publication and the replication slot.
package setup

import (
	"context"
	"errors"
	"fmt"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/replication"
)

// setup sets up a database whose source is a slot.
type setup struct {
	target
	backfill func(context.Context) error // if not nil, publishes the existing outbox rows and creates the slot
	omits    bool                        // the user wants none of the existing rows published

	slot            *replication.Slot // nil if the slot did not exist when the setup began
	needsCheckpoint bool              // the slot's first checkpoint must be written to Kafka
	unfinished      bool              // a failure from here on may leave a slot that no bridge reads
	snapshot        string            // a pg_current_snapshot() from before the slot was created, "" if none is known
	publication     *replication.Publication
	newPublication  bool                  // this run has created it
	leftOutRows     *delivery.LeftOutRows // the rows that are left out, or nil
	firstSlot       bool                  // no earlier slot has left a checkpoint
	tables          []replication.Table
	added           []replication.Table // the outbox tables that this run added to the publication
}

// Run creates whichever of these are missing, in order: the checkpoint topic, the outbox tables, the publication, the slot and its first
// checkpoint. The slot comes after the publication, because it cannot decode WAL that is older than the publication. Run performs the
// same checks as a bridge, and calls did with one line per action. If it fails, run it again. If a checkpoint exists but its slot is
// gone, Run creates a new slot only if db.AcceptGap is set.
func Run(ctx context.Context, db database.DB, did func(string)) error {
	if db.Database.Polls() {
		return Poll(ctx, db, false, did)
	}
	return (&setup{target: target{DB: db, did: did}}).run(ctx)
}

// LeaveOut is Run for a user who wants none of the existing rows published. It records them as left out, so that they raise no alarm, and no repair
// publishes them. After an earlier slot, it is the same as Run.
func LeaveOut(ctx context.Context, db database.DB, did func(string)) error {
	return (&setup{target: target{DB: db, did: did}, omits: true}).run(ctx)
}

// Backfill sets up the database like Run, and also publishes the existing outbox rows. The slot must not exist yet. Actions are reported to o.Say.
func Backfill(ctx context.Context, o recovery.Options) (report *recovery.Report, err error) {
	err = (&setup{target: target{DB: o.DB, did: o.Say}, backfill: func(ctx context.Context) error {
		report, err = recovery.Backfill(ctx, o)
		return err
	}}).run(ctx)
	return report, err
}

func (s *setup) run(ctx context.Context) (err error) {
	defer func() { err = s.failure(ctx, err) }()
	defer s.close(ctx)
	// Prepare the store before creating the slot: a slot retains WAL as soon as it exists, even if no bridge can start.
	err = ops.Steps(ctx, s.connect, s.checkEdit, s.look, s.checkNotPolled, s.checkSources, s.checkNamesakes, s.checkFreeSlots,
		s.awaitNoOtherLeader, s.ensureReplicationRole, s.checkStream, s.prepareState,
		s.ensureTables, s.checkSlotAge, s.warnOfTables, s.grantSelect, s.prepareUpkeep)
	if err != nil {
		return err
	}
	s.unfinished = s.unfinished || s.slot == nil
	if s.slot == nil && (s.firstSlot || s.Store == nil) {
		s.noteCompression()
	}
	if s.backfill != nil {
		return ops.Steps(ctx, s.backfill, s.endFailover, s.ensureRetention, s.prepareCatchUp, s.noteRisks)
	}
	return ops.Steps(ctx, s.createSlot, s.noteOldRows, s.firstCheckpoint, s.endFailover, s.ensureRetention, s.prepareCatchUp, s.noteRisks, s.noteSuperuser)
}

func (s *setup) checkFreeSlots(ctx context.Context) error {
	if s.backfill == nil || s.slot != nil {
		return nil
	}
	return recovery.CheckFreeSlots(ctx, s.owner, s.Database.Slot)
}

func (s *setup) prepareState(ctx context.Context) error {
	s.unfinished = s.slot != nil && s.needsCheckpoint // an earlier run has left it
	if err := s.reachBroker(ctx, s.slot == nil); err != nil {
		return err
	}
	if err := s.PrepareCheckpoints(ctx, s.server.SystemID, s.did); err != nil {
		return err
	}
	return s.rehearse(ctx)
}

// look determines, before anything is changed, whether the slot needs a first checkpoint. It fails if a checkpoint exists but its slot is
// gone, or if the slot has been read from but has no checkpoint.
func (s *setup) look(ctx context.Context) (err error) {
	s.slot, err = replication.ReadSlot(ctx, s.owner, s.Database.Slot)
	if err != nil && !errors.Is(err, replication.ErrNoSlot) {
		return err
	}
	if s.slot != nil && s.backfill == nil {
		if err := s.slot.Check(s.server.Database); err != nil {
			return err
		}
	}
	if s.Store == nil {
		return nil
	}
	c, values, err := s.ReadCheckpoints(ctx)
	if err != nil {
		return err
	}
	s.DB = s.Remember(values)
	var moved error // not nil if the checkpoint belongs to another Postgres cluster
	if c != nil {
		moved = c.OfCluster(s.Database.Slot, s.server.SystemID)
	}
	s.firstSlot = c == nil
	s.needsCheckpoint = s.slot == nil || c == nil || moved != nil
	switch {
	case moved != nil && !s.AcceptGap:
		return moved
	case s.slot != nil && s.backfill != nil && moved == nil:
		return recovery.SlotExists(s.slot.Name)
	case s.slot == nil && c != nil && !s.AcceptGap:
		return &replication.GapError{
			Slot: s.Database.Slot, From: c.Pos,
			Reason: "there is a checkpoint, but the slot does not exist any more, and a new one begins now",
		}
	case s.slot != nil && c == nil && s.AdoptSlot:
		s.needsCheckpoint = false // the slot may still move, so its next leader writes the checkpoint
		s.firstSlot = false
	case s.slot != nil && c == nil:
		return s.checkUnread(ctx)
	}
	return nil
}

// ensureTables creates the outbox tables and the publication if they are missing, and then validates the publication.
func (s *setup) ensureTables(ctx context.Context) error {
	if err := s.ResolveAll(ctx, s.owner); err != nil {
		return err
	}
	tables, published := s.Tables()
	s.tables = published
	for i, t := range tables {
		if err := s.ensureTable(ctx, t, s.Database.Outbox[i]); err != nil {
			return err
		}
	}
	if err := s.ensurePublication(ctx); err != nil {
		return err
	}
	if len(s.Database.Patterns) > 0 && (s.slot == nil || len(s.added) > 0) {
		s.did("note: a future table that matches a pattern must be published before its first row: docs/guides/tenants.md has an event trigger for that")
	}
	return s.checkPublication(ctx)
}

func (s *setup) checkPublication(ctx context.Context) (err error) {
	if err := s.CheckFit(ctx, s.owner); err != nil {
		return err
	}
	for _, name := range s.Incomplete() {
		s.did("warning: " + s.Matches[name].Incomplete.Error())
	}
	s.publication, err = s.CheckPublication(ctx, s.owner, s.tables)
	return err
}

func (s *setup) ensureTable(ctx context.Context, t decode.Table, outbox config.Outbox) error {
	name := database.Published(t).String()
	exists, err := s.hasTable(ctx, database.Published(t))
	switch {
	case err != nil:
		return err
	case exists, s.Matches[outbox.Table].OID != 0: // a match that has just been dropped is not created again
		s.detail("table " + name + " exists")
		return nil
	}
	if err := s.checkNewTable(ctx, database.Published(t)); err != nil {
		return err
	}
	if err := searchpath.Exec(ctx, s.owner, tableSQL(t, outbox, s.server.Version)); err != nil {
		schema := replication.QuoteIdentifier(t.Schema)
		return s.explain(fmt.Errorf("create table %s: %w", name, err), "GRANT USAGE, CREATE ON SCHEMA "+schema+" TO "+s.ownerRole())
	}
	s.did("created table " + name)
	return nil
}
