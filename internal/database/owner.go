package database

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/state"
)

// Two deployments with the same name and the same store use the same keys. A bridge notices that, and does not start. A command that changes
// stored values or dead letters has to ask first.

// CheckSoleOwner fails with a *source.ForeignError if any of the values may be those of another database. Call it before all are deleted.
func CheckSoleOwner(ctx context.Context, db DB, conn *pgx.Conn, values state.Values) error {
	for _, s := range db.Owners {
		if _, err := s.Owns(ctx, conn, values); err != nil {
			return err
		}
	}
	return nil
}

// CheckOwner fails if the stored values are those of another database, or if Postgres cannot tell.
func CheckOwner(ctx context.Context, db DB) error {
	values, err := ReadValues(ctx, db)
	if err != nil {
		return err
	}
	return checkOwner(ctx, db, values)
}

// ownerTimeout is how long RefuseForeign waits for Postgres.
const ownerTimeout = 5 * time.Second

// RefuseForeign is CheckOwner for a command that must work while Postgres is down, and that loses no event. It passes if Postgres cannot tell.
func RefuseForeign(ctx context.Context, db DB) error {
	values, err := ReadValues(ctx, db)
	if err != nil {
		return err
	}
	ctx, cancel := withOwnerTimeout(ctx)
	defer cancel()
	if err := checkOwner(ctx, db, values); errors.As(err, new(*source.ForeignError)) || errors.Is(err, edit.ErrRefused) {
		return err
	}
	return nil
}

// withOwnerTimeout leaves at least half of the time of ctx to the command's own work.
func withOwnerTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	limit := ownerTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	return context.WithTimeout(ctx, limit)
}

// ReadValues returns what the store has, or nil without a store.
func ReadValues(ctx context.Context, db DB) (state.Values, error) {
	if store := db.Store; store != nil {
		return store.Read(ctx)
	}
	return nil, nil
}

func checkOwner(ctx context.Context, db DB, values state.Values) error {
	if state.Empty(values, db.CheckpointKey()) {
		return nil
	}
	err := db.WithSQL(ctx, func(conn *pgx.Conn) error {
		differences, _ := CompareOn(ctx, db, conn) // Owns reports the cause of an error
		if err := differences.Foreign(); err != nil {
			return err
		}
		if own, err := db.Source().Owns(ctx, conn, values); own || err != nil {
			return err
		}
		return CheckSoleOwner(ctx, db, conn, values)
	})
	what := "the values of " + db.CheckpointKey() + " in " + db.Store.Place()
	switch {
	case errors.Is(err, edit.ErrRefused):
		return err
	case errors.As(err, new(*source.ForeignError)):
		return &hint.Error{
			Err: err, Reason: "nothing was changed, because " + what + " are not this database's: " + err.Error(),
			Hint: "if another walferry uses them, give this one a `name` of its own. If this database has replaced that one, `walferry doctor` says how to continue",
		}
	case err != nil:
		return fmt.Errorf("ask Postgres whether %s are this database's: %w", what, err)
	}
	return nil
}
