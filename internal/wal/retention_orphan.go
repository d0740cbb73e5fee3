package wal

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/wal/catchup"
	"github.com/walferry/walferry/replication"
)

// An orphan is a retention slot beside a configuration without retain. Either the key was removed, or it is in a newer
// file than this process has. So the slot is never dropped or replaced, but only kept within config.Database.RetainLimits.

// ReadOrphan returns the retention slot of a database without retain. It returns replication.ErrNoSlot if there is none
// that keeps WAL, or if a slot of that name has another owner, who would lose events by an advance.
func ReadOrphan(ctx context.Context, db database.Settings, conn *pgx.Conn, server *replication.Server) (*replication.Slot, error) {
	slot, err := readIdleOrphan(ctx, &db.Database, conn, server)
	if err != nil {
		return nil, err
	}
	isConfigured := slices.ContainsFunc(db.Entries, func(e config.Database) bool { return e.Slot == slot.Name })
	isRecorded, err := readers.IsRecorded(ctx, conn, &db.Database, slot.Name)
	switch {
	case err != nil:
		return nil, err
	case isConfigured, isRecorded:
		return nil, replication.ErrNoSlot
	case !catchup.AdvancesSafely(server): // FreeBefore reads the slot itself on such a server
		return slot, nil
	}
	wasRead, err := slot.WasRead(ctx, conn)
	switch {
	case err != nil:
		return nil, err
	case !wasRead:
		return slot, nil
	case slot.RestartLag() <= int64(db.Database.RetainLimits().MaxBytes):
		return nil, replication.ErrNoSlot
	}
	return nil, fmt.Errorf("slot %q keeps %s of WAL, and walferry does not advance it, because another program may have read it. "+
		"If nothing needs it: SELECT pg_catalog.pg_drop_replication_slot('%[1]s')", slot.Name, humanize.IBytes(uint64(slot.RestartLag())))
}

// readIdleOrphan is the part of ReadOrphan that needs only one statement.
func readIdleOrphan(ctx context.Context, db *config.Database, conn *pgx.Conn, server *replication.Server) (*replication.Slot, error) {
	if !db.MayHaveRetention() {
		return nil, replication.ErrNoSlot
	}
	slot, err := replication.ReadSlot(ctx, conn, db.RetentionName())
	if err != nil {
		return nil, err
	}
	if slot.Active || slot.Check(server.Database) != nil {
		return nil, replication.ErrNoSlot
	}
	return slot, nil
}

// orphanWatch returns a function for replication.Watch.Polled, which ends awaitOrphan. It uses the connection of the
// Watch, so that a database without a retention slot needs no other.
func (s retention) orphanWatch() func(context.Context, *pgx.Conn) {
	if s.outlet.DB.Database.RetentionSlot() != "" {
		return nil
	}
	s.of.orphanSeen = make(chan struct{}, 1)
	var checked time.Time
	return func(ctx context.Context, conn *pgx.Conn) {
		if time.Since(checked) < s.outlet.RetainEvery {
			return
		}
		checked = time.Now()
		ctx, cancel := context.WithTimeout(ctx, WatchInterval)
		defer cancel()
		if _, err := readIdleOrphan(ctx, &s.outlet.DB.Database, conn, &s.of.stream.Server); err == nil {
			select {
			case s.of.orphanSeen <- struct{}{}:
			default:
			}
		}
	}
}

// awaitOrphan waits until there is an orphan to look after. It returns false if ctx ends first.
func (s retention) awaitOrphan(ctx context.Context) bool {
	if s.outlet.Monitor.Record().Retention != nil {
		return true
	}
	select {
	case <-s.of.orphanSeen:
		return true
	case <-ctx.Done():
		return false
	}
}

// advanceOrphan keeps an orphan within its limits. It returns replication.ErrNoSlot if there is none.
func (s retention) advanceOrphan(ctx context.Context, conn *pgx.Conn, status *monitor.RetentionStatus) error {
	slot, err := ReadOrphan(ctx, s.outlet.DB.Settings, conn, &s.of.stream.Server)
	if err != nil {
		return err
	}
	if err = s.advance(ctx, conn, slot, status); IsLost(err) {
		return fmt.Errorf("slot %q cannot be advanced, because its oldest WAL is removed, and it keeps all later WAL: "+
			"SELECT pg_catalog.pg_drop_replication_slot('%[1]s')", slot.Name)
	}
	return err
}
