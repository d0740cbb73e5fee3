package wal

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/outlet"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// IsMissing reports whether err says that the publication or a table does not exist, or that the publication lacks a table.
func IsMissing(err error) bool {
	return match.Is(replication.ErrNoPublication, replication.ErrNoTable, replication.ErrUnpublished)(err)
}

// PublicationBroke reports whether the publication may have left out rows of the tables that a checkpoint covers.
func PublicationBroke(ctx context.Context, db database.DB, conn *pgx.Conn, c *checkpoint.Checkpoint) (bool, error) {
	_, tables := db.Tables()
	isNew := func(t replication.Table) bool { return c.Membership[t.Schema+"."+t.Name] == "" }
	p, err := replication.CheckPublication(ctx, conn, db.Database.Publication, slices.DeleteFunc(tables, isNew))
	if err != nil {
		if IsMissing(err) {
			return true, nil
		}
		return false, err
	}
	db.Memory().Align(c, p)
	return c.Membership.Changed(p.Membership) != "", nil
}

// explainMissing corrects the advice of an error that IsMissing, which is meant for a new deployment. `walferry init` does not close a gap, and
// cannot use the slot of another database.
func (r *Runner) explainMissing(ctx context.Context, err error) error {
	missing, ok := errors.AsType[*hint.Error](err)
	if !ok || !IsMissing(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, outlet.OpenTimeout)
	defer cancel()
	_ = r.DB.WithSQL(ctx, func(conn *pgx.Conn) error { // without an answer, the advice stays
		server, failed := replication.ReadServer(ctx, conn)
		if failed != nil {
			return failed
		}
		slot, _ := replication.ReadSlot(ctx, conn, r.DB.Database.Slot) // it is nil after an error
		if slot != nil {
			if unusable := slot.Check(server.Database); match.Of[*hint.Error](unusable) {
				err = unusable
				return nil
			}
		}
		c, values, failed := r.DB.ReadCheckpoints(ctx)
		broke := failed == nil && c == nil && slot != nil
		if c != nil {
			broke, failed = PublicationBroke(ctx, r.DB.Remember(values), conn, c)
		}
		if broke {
			err = &hint.Error{Reason: err.Error(), Hint: source.HowToRestore(errors.Is(err, replication.ErrNoTable)), Err: missing.Err}
		}
		return failed
	})
	return err
}
