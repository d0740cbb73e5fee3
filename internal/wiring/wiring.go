// Package wiring chooses the broker, the store and the source of a database by its configuration. No other package does, and nothing below
// the bridge imports this one.
package wiring

import (
	"context"
	"errors"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/doctorchecks"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state/pgstate"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/internal/wal/checks"
	"github.com/walferry/walferry/replication"
)

// sourceKind is one kind of source.
type sourceKind struct {
	traits   source.Traits
	open     func(database.DB) source.Source
	runner   func(*downstream.Outlet) downstream.Runner
	diagnose func(context.Context, *doctorchecks.Database)
}

func sourceOf(db *config.Database) sourceKind {
	if db.Polls() {
		return sourceKind{
			source.Traits{Pooled: true, ReadsTables: true},
			func(db database.DB) source.Source { return poll.NewSource(db) },
			func(out *downstream.Outlet) downstream.Runner { return poll.NewRunner(out) },
			poll.Diagnose,
		}
	}
	return sourceKind{
		source.Traits{},
		slotSource,
		func(out *downstream.Outlet) downstream.Runner { return SlotRunner(out) },
		checks.Diagnose,
	}
}

// Runner returns the source of out's database, as a bridge runs it.
func Runner(out *downstream.Outlet) downstream.Runner { return sourceOf(&out.DB.Database).runner(out) }

// Diagnose runs the checks of the source of d's database.
func Diagnose(ctx context.Context, d *doctorchecks.Database) {
	sourceOf(&d.DB.Database).diagnose(ctx, d)
}

// SlotRunner is Runner for a caller that needs a slot.
func SlotRunner(out *downstream.Outlet) *wal.Runner { return wal.NewRunner(out, notPolled(out.DB)) }

func slotSource(db database.DB) source.Source {
	slot := wal.New(db, db.Database.Slot)
	slot.NotPolled = notPolled(db)
	return slot
}

func notPolled(db database.DB) func(context.Context, *pgx.Conn) error {
	name := db.Database.Name
	return func(ctx context.Context, conn *pgx.Conn) error { return poll.CheckHandedOver(ctx, conn, name) }
}

// IsMissing reports whether err says that something which `walferry init` creates does not exist. source.Source.Inspect tells if it ever has.
func IsMissing(err error) bool {
	lacksSlot := errors.Is(err, replication.ErrNoSlot)
	lacksState := match.Of[*database.NoCheckpointError](err) || pgstate.LacksTables(err)
	return lacksSlot || lacksState || wal.IsMissing(err) || poll.IsMissing(err)
}

// IsOldPrimary reports whether err says that the server is of the checkpoint's cluster, but was never on its timeline.
func IsOldPrimary(err error) bool {
	return wal.IsOldPrimary(err) || poll.IsOldPrimary(err) || match.Of[*database.WentBackError](err)
}

// LacksAccess reports whether Postgres has refused walferry's role, or a right of it.
func LacksAccess(err error) bool {
	explained := errors.Is(err, table.ErrForbidden) || match.Of[*replication.RightsError](err)
	refusedLogin := match.SQLClass(pgerrcode.InvalidAuthorizationSpecification)(err)
	refusedRight := match.SQLState(pgerrcode.InsufficientPrivilege)(err) && !match.PluginRefused(err)
	return explained || refusedLogin || refusedRight
}

// TraitsOf returns the traits of the source of an entry that is not opened.
func TraitsOf(db config.Database) source.Traits { return sourceOf(&db).traits }
