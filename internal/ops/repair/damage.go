package repair

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/impl/source/poll"
	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Damage says what keeps a bridge from starting, if Restore can correct that.
type Damage struct {
	Cause error
	// Untraced says that nothing shows an earlier deployment. The database is new, or was reset together with the stored state.
	Untraced bool
	// Unbounded says that nothing tells which rows were delivered, so that each row is a candidate.
	Unbounded bool

	continues bool // there is a checkpoint that a recovery can continue
	hasSlot   bool
	gap       bool // events may be missing between the checkpoint and what the slot sends
}

// Inspect makes the checks that a bridge makes at its start, and changes nothing. It returns nil if they pass, or if a bridge holds the source.
// If a check fails for a reason that only a person can correct, it returns that error.
func Inspect(ctx context.Context, db database.DB) (d *Damage, err error) {
	if db.Store == nil {
		return nil, nil
	}
	err = db.WithSQL(ctx, func(conn *pgx.Conn) error {
		if db.Database.Polls() {
			d, err = inspectPolling(ctx, db, conn)
		} else {
			d, err = inspectSlot(ctx, db, conn)
		}
		return err
	})
	return d, err
}

// InspectFully is Inspect, and also finds a slot that stops at a change from before its publication. That may take a temporary slot.
func InspectFully(ctx context.Context, db database.DB) (*Damage, error) {
	d, err := Inspect(ctx, db)
	if d != nil || err != nil || db.Store == nil || db.Database.Polls() {
		return d, err
	}
	cause := wal.CheckSlotAge(ctx, db, false)
	if !errors.Is(cause, wal.ErrOlderSlot) {
		return nil, nil
	}
	return &Damage{Cause: cause, Unbounded: true, hasSlot: true, gap: true}, nil // the checkpoint does not show the rows that were not published
}

func inspectSlot(ctx context.Context, db database.DB, conn *pgx.Conn) (*Damage, error) {
	server, err := db.Source().ReadServer(ctx, conn)
	if err != nil {
		return nil, err
	}
	slot, err := replication.ReadSlot(ctx, conn, db.Database.Slot)
	if err != nil && !errors.Is(err, replication.ErrNoSlot) {
		return nil, err
	}
	d := &Damage{hasSlot: slot != nil, gap: slot == nil}
	if slot != nil {
		err := slot.Check(server.Database)
		d.gap = match.Of[*replication.SlotLostError](err)
		if err != nil && !d.gap {
			return nil, err
		}
		if slot.Active {
			return nil, nil
		}
	}
	stored, values, err := db.ReadCheckpoints(ctx)
	if err != nil {
		return nil, err
	}
	db = db.Remember(values)
	if _, _, err := database.CheckSources(ctx, db, conn, server.SystemID); err != nil { // a table that was renamed is not missing
		return nil, err
	}
	if err := db.Resolve(ctx, conn); err != nil {
		return nil, err
	}
	_, _, d.Cause = db.Source().Verify(ctx, conn)
	if d.Cause == nil {
		return nil, nil
	}
	gap, isGap := errors.AsType[*replication.GapError](d.Cause)
	isMissing := wal.IsMissing(d.Cause) || match.Of[*database.NoCheckpointError](d.Cause)
	if !isGap && !isMissing && !d.gap {
		return nil, d.Cause
	}
	if stored == nil {
		d.Untraced = slot == nil
		d.Unbounded = true
		return d, nil
	}
	// Another server may be using the same checkpoint, unless that has come here inside a dump.
	if foreign := stored.OfCluster(db.Database.Slot, server.SystemID); foreign != nil {
		if !keepsStateInside(db) {
			return nil, foreign
		}
		d.Unbounded = true
		return d, nil
	}
	if isGap && (gap.OtherServer || gap.SlotIntact) {
		return nil, d.Cause
	}
	d.continues = true
	d.Unbounded, err = wal.PublicationBroke(ctx, db, conn, stored)
	d.gap = d.gap || isGap || d.Unbounded
	return d, err
}

// keepsStateInside reports whether the store consists of tables in the database of the events.
func keepsStateInside(db database.DB) bool {
	tables, ok := db.Store.(state.Tables)
	if !ok {
		return false
	}
	_, _, elsewhere, err := tables.SQL()
	return err == nil && !elsewhere
}

func inspectPolling(ctx context.Context, db database.DB, conn *pgx.Conn) (*Damage, error) {
	if hold, err := db.Source().Hold(ctx, conn); err == nil && hold.Holder != "" {
		return nil, nil
	}
	_, values, cause := db.Source().Verify(ctx, conn)
	gap, isGap := errors.AsType[*poll.GapError](cause)
	switch {
	case errors.Is(cause, poll.ErrNotSetUp):
		untraced := state.WitnessKey.In(values, db.CheckpointKey()) == nil
		return &Damage{Cause: cause, Untraced: untraced, Unbounded: true}, nil
	case isGap && !gap.Configured, errors.Is(cause, replication.ErrNoTable), errors.Is(cause, poll.ErrNoTrigger):
		replaced, err := poll.New(db).AnyReplaced(ctx, conn)
		return &Damage{Cause: cause, Unbounded: replaced}, err
	}
	return nil, cause
}
