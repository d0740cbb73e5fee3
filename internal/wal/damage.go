package wal

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// IsMissing reports whether err says that the publication or a table does not exist, or that the publication lacks a table.
func IsMissing(err error) bool {
	return match.Is(replication.ErrNoPublication, replication.ErrNoTable, replication.ErrUnpublished)(err)
}

// publicationBroke reports whether the publication may have left out rows of the tables that a checkpoint covers.
func publicationBroke(ctx context.Context, db database.DB, conn *pgx.Conn, values state.Values, c *checkpoint.Checkpoint) (bool, error) {
	_, tables := db.Tables()
	isNew := func(t replication.Table) bool { return c.Membership[t.Schema+"."+t.Name] == "" }
	p, err := db.CheckPublication(ctx, conn, slices.DeleteFunc(tables, isNew))
	if err != nil {
		if IsMissing(err) {
			return true, nil
		}
		return false, err
	}
	err = db.Align(ctx, values, c, p)
	return c.Membership.Changed(p.Membership) != "", err
}

// unpublishedWithRows returns the outbox tables that were written to, and that the publication lacks.
func unpublishedWithRows(ctx context.Context, db database.DB, conn *pgx.Conn) (names []string, _ error) {
	_, tables := db.Tables()
	missing, err := replication.Unpublished(ctx, conn, db.Database.Publication, tables)
	if err != nil {
		return nil, err
	}
	for _, t := range missing {
		written, err := wasWritten(ctx, conn, t)
		if err != nil {
			return nil, err
		}
		if written {
			names = append(names, t.Schema+"."+t.Name)
		}
	}
	return names, nil
}

// Inspect implements source.Source.
func (s Slot) Inspect(ctx context.Context, conn *pgx.Conn) (*source.Damage, error) {
	db := s.db
	server, err := s.ReadServer(ctx, conn)
	if err != nil {
		return nil, err
	}
	look, err := TakeLook(ctx, conn, server, s.Config.Slot)
	if err != nil {
		return nil, err
	}
	if err := look.Unsuitable(); err != nil {
		return nil, err
	}
	slot := look.Slot
	d := &source.Damage{HasSlot: slot != nil, Gap: look.Unusable != nil}
	if slot == nil && s.NotPolled != nil {
		if err := s.NotPolled(ctx, conn); errors.Is(err, source.ErrStillPolled) {
			return nil, err
		}
	}
	if db.Store == nil {
		switch err := db.CheckSidecar(ctx, conn, slot); {
		case match.Of[*replication.GapError](err):
			d.Cause = err
			d.Kind = guard.Gap
			d.Gap = true
			return d, nil
		case err != nil:
			return nil, err
		}
		return s.inspectWithoutStore(ctx, conn, d, look.Unusable)
	}
	if err := look.ReadCheckpoint(ctx, db); err != nil {
		return nil, err
	}
	stored := look.Checkpoint
	db = db.Remember(look.Values)
	if _, _, err := database.CheckSources(ctx, db, conn, server.SystemID); err != nil { // a table that was renamed is not missing
		return nil, err
	}
	if _, err := db.Resolve(ctx, conn); err != nil {
		return nil, err
	}
	d.Cause = New(db, s.Config.Slot).obstacle(ctx, look)
	if d.Cause == nil {
		return nil, nil
	}
	gap, isGap := errors.AsType[*replication.GapError](d.Cause)
	lacksCheckpoint := match.Of[*database.NoCheckpointError](d.Cause)
	if !isGap && !lacksCheckpoint && !IsMissing(d.Cause) && !d.Gap {
		return nil, d.Cause
	}
	d.Kind = guard.Gap
	if IsMissing(d.Cause) {
		d.Kind = guard.Gone
	}
	switch {
	case stored == nil:
		d.Unbounded = true
		if slot == nil {
			d.Kind = guard.NeverSetUp
		}
		if lacksCheckpoint && look.Unusable == nil {
			if d.MayAwaitAdoption, err = MayAwaitAdoption(ctx, db, conn); err != nil {
				return nil, err
			}
		}
	case stored.OfCluster(s.Config.Slot, server.SystemID) != nil:
		// Another server may be using the same checkpoint, unless that has come here inside a dump.
		if !KeepsStateInside(db) {
			return nil, stored.OfCluster(s.Config.Slot, server.SystemID)
		}
		d.Unbounded = true
		d.Kind = guard.Gone
	case isGap && (gap.OtherServer || gap.SlotIntact):
		return nil, d.Cause
	default:
		d.Continues = true
		d.Unbounded, err = publicationBroke(ctx, db, conn, look.Values, stored)
		if err == nil && !d.Unbounded && IsMissing(d.Cause) {
			d.Unpublished, err = unpublishedWithRows(ctx, db, conn)
		}
		if err != nil {
			return nil, err
		}
		d.Gap = d.Gap || isGap || d.Unbounded
		if !d.Gap {
			d.Kind = guard.Incomplete
		}
	}
	return s.explained(ctx, conn, d), nil
}

// obstacle is the error of Verify, for a look that has its checkpoint.
func (s Slot) obstacle(ctx context.Context, look *Look) error {
	publication, err := s.db.CheckPublication(ctx, look.conn, s.Config.Tables)
	if err != nil {
		return err
	}
	return s.agrees(ctx, look, publication)
}

// inspectWithoutStore completes d. unusable is why the slot cannot be streamed, or nil.
func (s Slot) inspectWithoutStore(ctx context.Context, conn *pgx.Conn, d *source.Damage, unusable error) (*source.Damage, error) {
	db := s.db
	if _, err := db.Resolve(ctx, conn); err != nil {
		return nil, err
	}
	_, tables := db.Tables()
	_, err := db.CheckPublication(ctx, conn, tables)
	if err != nil && !IsMissing(err) {
		return nil, err
	}
	d.Cause = cmp.Or(err, unusable)
	switch {
	case d.Cause == nil:
		return nil, nil
	case !d.HasSlot:
		d.Kind = guard.NeverSetUp
	case d.Gap:
		d.Kind = guard.Gap
	default:
		d.Kind = guard.Incomplete
	}
	return s.explained(ctx, conn, d), nil
}

// explained adds to d what its advice needs.
func (s Slot) explained(ctx context.Context, conn *pgx.Conn, d *source.Damage) *source.Damage {
	unpublished, ok := errors.AsType[*hint.Error](d.Cause)
	if ok && errors.Is(d.Cause, replication.ErrUnpublished) {
		d.Cause = &hint.Error{Reason: unpublished.Reason, Hint: "`walferry init` adds it. Or: " + unpublished.Hint, Err: unpublished.Err}
	}
	return database.NoteMigration(ctx, s.db, conn, d)
}

// KeepsStateInside reports whether the store consists of tables in the database of the events.
func KeepsStateInside(db database.DB) bool {
	tables, ok := db.Store.(state.Tables)
	if !ok {
		return false
	}
	_, _, elsewhere, err := tables.SQL()
	return err == nil && !elsewhere
}
