// Package setup creates what a bridge needs in Postgres: the outbox tables, the
// publication and the replication slot.
package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// setup sets up a database whose source is a slot. run lists its steps. This
// file has the checks that precede any change. The changes follow in
// setup_tables.go, setup_slot.go and setup_checkpoint.go.
type setup struct {
	target
	// backfill, if not nil, publishes the existing outbox rows and creates the
	// slot.
	backfill func(context.Context) error
	// omits is true if the user wants none of the existing rows published.
	omits bool

	// slot is nil if the slot did not exist when the setup began.
	slot *replication.Slot
	// needsCheckpoint is true if the slot's first checkpoint must be written.
	needsCheckpoint bool
	// dropsSidecar is true if the checkpoint beside the file is given up.
	dropsSidecar bool
	// unfinished is true once a failure may leave a slot that no bridge reads.
	unfinished bool
	// snapshot is a pg_current_snapshot() from before the slot was created, or
	// "" if none is known.
	snapshot    string
	publication *replication.Publication
	// newPublication is true if this run has created the publication.
	newPublication bool
	// leftOutRows has the rows that are left out, or is nil.
	leftOutRows *delivery.LeftOutRows
	// continuesMove is true if a backfill replaces the checkpoint of another
	// cluster.
	continuesMove bool

	// streamed has the tables of the stored checkpoint. It is nil without one.
	streamed replication.Membership

	// firstSlot is true if no earlier slot has left a checkpoint.
	firstSlot bool
	// resolved and tables are set by ensureTables.
	resolved *database.Resolved
	tables   []replication.Table
	// added has the outbox tables that this run has added to the publication.
	added []replication.Table
}

// Run creates whichever of these are missing, in order: the checkpoint topic,
// the outbox tables, the publication, the slot and its first checkpoint. The
// slot comes after the publication, because it cannot decode WAL that is older
// than the publication. Run performs the same checks as a bridge, and calls did
// with one line per action. If it fails, run it again. If a checkpoint exists
// but its slot is gone, Run creates a new slot only if db.AcceptGap is set.
func Run(ctx context.Context, db database.DB, did func(string)) error {
	if db.Database.Polls() {
		return Poll(ctx, db, false, did)
	}
	return (&setup{target: target{DB: db, did: did}}).run(ctx)
}

// LeaveOut is Run for a user who wants none of the existing rows published. It
// records them as left out, so that they raise no alarm, and no repair
// publishes them. After an earlier slot, it is the same as Run.
func LeaveOut(ctx context.Context, db database.DB, did func(string)) error {
	return (&setup{target: target{DB: db, did: did}, omits: true}).run(ctx)
}

// Backfill sets up the database like Run, and also publishes the existing
// outbox rows. The slot must not exist yet. Actions are reported to o.Say.
func Backfill(ctx context.Context, o recovery.Options) (report *recovery.Report, err error) {
	err = (&setup{target: target{DB: o.DB, did: o.Say}, backfill: func(ctx context.Context) error {
		if o.DB, err = o.DB.WithSidecarStore(ctx); err != nil {
			return err
		}
		report, err = recovery.Backfill(ctx, o)
		return err
	}}).run(ctx)
	return report, err
}

func (s *setup) run(ctx context.Context) (err error) {
	defer func() { err = s.failure(ctx, err) }()
	defer s.close(ctx)
	// Prepare the store before creating the slot: a slot retains WAL as soon as
	// it exists, even if no bridge can start.
	err = commands.Steps(ctx, s.connect, s.checkEdit, s.look, s.checkNotPolled, s.checkSources, s.checkNamesakes, s.checkFreeSlots,
		s.awaitNoOtherLeader, s.ensureReplicationRole, s.checkStream, s.prepareState,
		s.ensureTables, s.checkSlotAge, s.warnOfTables, s.grantSelect, s.prepareUpkeep)
	if err != nil {
		return err
	}
	s.unfinished = s.unfinished || s.slot == nil
	if s.backfill != nil {
		return commands.Steps(ctx, s.backfill, s.endFailover, s.ensureRetention, s.prepareCatchUp, s.noteRisks)
	}
	return commands.Steps(ctx, s.createSlot, s.noteOldRows, s.firstCheckpoint, s.endFailover, s.ensureRetention, s.prepareCatchUp, s.noteRisks, s.noteSuperuser)
}

// look determines, before anything is changed, whether the slot needs a first
// checkpoint. It fails if a checkpoint exists but its slot is gone, or if the
// slot has been read from but has no checkpoint.
func (s *setup) look(ctx context.Context) error {
	look, err := wal.TakeLook(ctx, s.owner, s.server, s.DB.Database.Slot)
	if err != nil {
		return err
	}
	s.slot = look.Slot
	if s.slot != nil && s.backfill == nil && look.Unusable != nil {
		return look.Unusable
	}
	if s.DB.Store == nil {
		return s.lookAtSidecar(ctx)
	}
	if err := look.ReadCheckpoint(ctx, s.DB); err != nil {
		return err
	}
	c := look.Checkpoint
	s.DB = s.DB.Remember(look.Values)
	var moved error // not nil if the checkpoint belongs to another Postgres cluster
	if c != nil {
		moved = c.OfCluster(s.DB.Database.Slot, s.server.SystemID)
		s.streamed = c.Membership
	}
	s.firstSlot = c == nil
	s.continuesMove = moved != nil && s.backfill != nil && s.DB.AcceptGap
	s.needsCheckpoint = s.slot == nil || c == nil || moved != nil
	switch {
	case moved != nil && !s.DB.AcceptGap:
		return moved
	case s.slot != nil && s.backfill != nil && moved == nil:
		return recovery.SlotExists(s.slot.Name)
	case s.slot == nil && c != nil && !s.DB.AcceptGap:
		return &replication.GapError{
			Slot: s.DB.Database.Slot, From: c.Pos,
			Reason: "there is a checkpoint, but the slot does not exist any more, and a new one begins now",
		}
	case s.slot != nil && c == nil && s.DB.AdoptSlot:
		s.needsCheckpoint = false // the slot may still move, so its next leader writes the checkpoint
		s.firstSlot = false
	case s.slot != nil && c == nil:
		return s.checkUnread(ctx)
	}
	return nil
}

// lookAtSidecar fails if the slot is gone, and there is a checkpoint beside the
// file. A setup writes no checkpoint there, because the bridge may run on
// another machine.
func (s *setup) lookAtSidecar(ctx context.Context) error {
	switch {
	case s.slot != nil || s.DB.Sidecar == "":
		return nil
	case s.DB.AcceptGap:
		s.dropsSidecar = true
		return nil
	}
	return s.DB.CheckSidecar(ctx, s.owner, nil)
}

// checkNotPolled fails if a new slot would take the place of polling: it does
// not send the rows that are pending.
func (s *setup) checkNotPolled(ctx context.Context) error {
	if s.slot != nil && !s.needsCheckpoint {
		return nil
	}
	switched, err := s.hasSwitched(ctx)
	// The slot is the last step of a switch. If it is missing, the rows since
	// the end of polling may not be published.
	leavesRowsOut := switched && s.slot == nil && s.backfill == nil
	if leavesRowsOut && !s.DB.AcceptGap {
		return hint.Errorf("if it was interrupted, put source: poll back, and run `walferry switch-to-wal` again: it publishes the rows since then. "+
			"Otherwise `walferry init --backfill` publishes all rows",
			"`walferry switch-to-wal` has ended polling, and its slot does not exist")
	}
	return err
}

// checkSources fails before a table is created in the place of one that was
// renamed, or beside one that is spelled otherwise. It also fails if an
// external table is missing.
func (s *setup) checkSources(ctx context.Context) error {
	unmatched, _, err := database.CheckSources(ctx, s.DB, s.owner, s.server.SystemID)
	if err != nil {
		return err
	}
	for _, pattern := range unmatched {
		s.did("warning: no table matches the pattern " + pattern)
	}
	return s.checkMigrated(ctx)
}

// checkStream fails if a new slot could not be read over the DSN, as through a
// pooler that passes on no streams.
func (s *setup) checkStream(ctx context.Context) error {
	if s.slot != nil {
		return nil
	}
	cfg, err := s.DB.PG.Target(ctx)
	if err != nil {
		return err
	}
	_, err = replication.ProbeStream(ctx, cfg, s.server)
	// Creating the slot has a better hint for missing rights, and walsenders
	// that are all in use may be free later.
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && (e.Code == pgerrcode.InsufficientPrivilege || e.Code == pgerrcode.TooManyConnections) {
		return nil
	}
	return err
}

// checkSlotAge refuses an existing slot that is older than the publication, and
// so cannot be read with it. It does not replace the slot: that would give up
// its logical messages, and the slot may belong to Patroni or to another
// reader.
func (s *setup) checkSlotAge(ctx context.Context) error {
	if s.slot == nil {
		return nil
	}
	err := wal.CheckSlotAge(ctx, s.DB, s.needsCheckpoint || s.newPublication)
	switch unchecked := errors.Is(err, wal.ErrUnchecked); {
	case unchecked && s.newPublication:
		err = hint.OlderSlot("slot %q is older than publication %q, which was created just now", s.slot.Name, s.DB.Database.Publication)
	case unchecked:
		s.did("warning: " + err.Error())
		return nil
	case !errors.Is(err, hint.ErrOlderSlot):
		return err
	}
	if !s.needsCheckpoint {
		return err
	}
	return hint.Errorf(fmt.Sprintf("SELECT pg_catalog.pg_drop_replication_slot(%s); -- if nobody else needs it. Then run `walferry init` again. "+
		"If Patroni creates the slot again meanwhile, `walferry repair` publishes the older rows", pg.QuoteLiteral(s.slot.Name)), "%v", err)
}

func (s *setup) checkFreeSlots(ctx context.Context) error {
	if s.backfill == nil || s.slot != nil {
		return nil
	}
	return recovery.CheckFreeSlots(ctx, s.owner, s.DB.Database.Slot)
}

// awaitNoOtherLeader keeps a setup on a copy of a database from replacing the
// checkpoint of the original, while a bridge still runs there.
func (s *setup) awaitNoOtherLeader(ctx context.Context) error {
	if replacesCheckpoint := s.needsCheckpoint && !s.firstSlot; !replacesCheckpoint {
		return nil
	}
	return recovery.AwaitNoOtherLeader(ctx, recovery.Options{DB: s.DB, Say: s.did}, s.owner)
}

func (s *setup) prepareState(ctx context.Context) error {
	s.unfinished = s.slot != nil && s.needsCheckpoint // an earlier run has left it
	if err := s.reachBroker(ctx, s.slot == nil); err != nil {
		return err
	}
	if err := s.DB.PrepareCheckpoints(ctx, s.server.SystemID, s.did); err != nil {
		return err
	}
	return s.rehearse(ctx)
}

// rehearse opens the store as the first checkpoint will, so that a missing
// right is found before a slot keeps WAL. Without a slot, there is no bridge
// that this could fence. A backfill needs no rehearsal, because it creates its
// slot last.
func (s *setup) rehearse(ctx context.Context) error {
	place := s.DB.Store
	if s.slot != nil || s.backfill != nil || place == nil {
		return nil
	}
	return s.patiently(ctx, func(ctx context.Context) error {
		store, err := place.Acquire(ctx, s.server.SystemID)
		if err == nil {
			store.Close()
		}
		return err
	})
}

// failure returns err as a *bridge.Error, whose hint also says whether an
// unfinished slot stays behind and keeps WAL. That slot is not dropped: it may
// have events by then, and its checkpoint may be written.
func (s *setup) failure(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	explained, ok := errors.AsType[*bridge.Error](err)
	if !ok {
		explained, _ = errors.AsType[*bridge.Error](bridge.Explain(s.DB.Database.Name, err))
	}
	if match.Of[*replication.GapError](err) {
		if leader := instance.OtherLeader(ctx, s.DB, ""); leader != "" {
			explained.Hint = flow.IfCopy(leader) + ". Otherwise: " + explained.Hint
		}
	}
	if left := s.slotLeft(ctx); left != "" {
		if explained.Hint != "" {
			explained.Hint += ". "
		}
		next := "run `walferry init` again to finish, or `walferry drop` to remove it"
		if s.continuesMove {
			next = "run this command again with --if-new to finish"
		}
		explained.Hint += fmt.Sprintf("Slot %q %s, and makes Postgres keep WAL: %s", s.DB.Database.Slot, left, next)
	}
	return explained
}

// slotLeft returns "exists", "may exist" or "". It asks on a new connection,
// because the failure may have ended ctx or the old one.
func (s *setup) slotLeft(ctx context.Context) string {
	if !s.unfinished {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	err := s.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		_, err := replication.ReadSlot(ctx, conn, s.DB.Database.Slot)
		return err
	})
	switch {
	case err == nil:
		return "exists"
	case errors.Is(err, replication.ErrNoSlot):
		return ""
	}
	return "may exist"
}
