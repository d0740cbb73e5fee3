// Package prune removes old rows from outbox tables, but only rows that the bridge has confirmed.
//
// It takes a transaction snapshot, and waits until the slot has confirmed all WAL before it. Transactions below the snapshot's xmin had
// ended by then, so their rows are published. A row's age proves nothing: a row with an old ID may have been committed a moment ago.
package prune

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// Options say which rows are removed. If Admin is set, that role removes them.
type Options struct {
	wiring.Options
	Keep    time.Duration // younger rows stay, by Postgres' clock
	DryRun  bool          // count, and change nothing
	Timeout time.Duration // limits the wait for the bridge
	Say     func(string)  // gets each line for the user
}

// Run prunes the outbox tables of one database. If it is interrupted, it can be run again. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) error {
	if len(o.Database.Outbox)+len(o.Database.Patterns) == 0 {
		o.Say("no outbox table is configured, so there is nothing to prune")
		return nil
	}
	return bridge.Explain(o.Database.Name, o.WithSQL(ctx, func(conn *pgx.Conn) error {
		server, err := replication.ReadServer(ctx, conn)
		if err != nil {
			return err
		}
		if err := o.Resolve(ctx, conn); err != nil {
			return err
		}
		horizon, err := o.awaitHorizon(ctx, conn, server)
		if err != nil {
			return err
		}
		return o.pruneTables(ctx, conn.Config(), server, horizon)
	}))
}

// awaitHorizon returns a transaction ID, with its epoch. The bridge has confirmed all transactions with a lower one.
func (o Options) awaitHorizon(ctx context.Context, conn *pgx.Conn, server replication.Server) (uint64, error) {
	slot, err := o.checkSlot(ctx, conn, server)
	if err != nil {
		return 0, err
	}
	horizon, _, ok := ops.SnapshotLimits(slot.Snapshot)
	if !ok {
		return 0, hint.Errorf("connect to the primary", "the server returned no transaction snapshot")
	}
	wait := ops.Wait{Command: "prune", Slot: slot.Name, Database: server.Database, Timeout: o.Timeout, Say: o.Say}
	if err := wait.Confirmed(ctx, conn, slot.SnapshotLSN); err != nil {
		return 0, err
	}
	_, err = o.checkSlot(ctx, conn, server) // somebody other than the bridge may have advanced the slot
	return horizon, err
}

// checkSlot returns the slot. It fails if the slot may have passed rows that were not published, because `walferry recover` needs those.
func (o Options) checkSlot(ctx context.Context, conn *pgx.Conn, server replication.Server) (*replication.Slot, error) {
	_, tables := o.Tables()
	publication, err := replication.CheckPublication(ctx, conn, o.Database.Publication, tables)
	if err != nil {
		return nil, err
	}
	slot, err := replication.ReadSlot(ctx, conn, o.Database.Slot)
	if err != nil {
		return nil, err
	}
	if err := slot.Check(server.Database); err != nil {
		return nil, err
	}
	if o.Checkpoint.Topic == "" {
		return nil, hint.Errorf("set checkpoint.topic, or delete old rows yourself", "without checkpoints it is not known whether the slot has skipped rows")
	}
	// The bridge moves on meanwhile. If they are read in this order, slot <= checkpoint <= end of WAL still holds.
	c, values, err := o.ReadCheckpoints(ctx)
	if err != nil {
		return nil, err
	}
	if c == nil {
		return nil, o.NoCheckpoint()
	}
	now, err := replication.ReadSlot(ctx, conn, slot.Name)
	if err != nil {
		return nil, err
	}
	for _, name := range checkpoint.SavedNames(values, o.CheckpointKey()) {
		if strings.HasPrefix(name, checkpoint.GapPrefix) {
			return nil, hint.Errorf(fmt.Sprintf("publish them with `walferry recover --from %s`, then run `walferry checkpoint forget %[1]s`", name),
				"a gap was accepted, so the tables may hold rows that were never published")
		}
	}
	for _, t := range o.Database.Outbox {
		if c.Membership[t.Table] == "" {
			return nil, hint.Errorf("restart `walferry run` with this configuration, then run `walferry reconcile --repair`",
				"the bridge does not publish table %s yet", t.Table)
		}
	}
	timelines, err := replication.ReadTimelines(ctx, conn.Config(), server)
	if err != nil {
		return nil, err
	}
	_, err = c.Resume(checkpoint.ServerState{
		Slot: slot.Name, SystemID: server.SystemID, Timelines: timelines,
		Start: slot.ConfirmedFlush, WALEnd: now.SnapshotLSN, Membership: publication.Membership,
	})
	return slot, err
}

// pruneTables removes old rows of transactions below the horizon. If one table fails, it continues with the others.
func (o Options) pruneTables(ctx context.Context, cfg *pgx.ConnConfig, server replication.Server, horizon uint64) error {
	if o.Admin != nil {
		cfg = o.Admin.Copy()
		cfg.Database = server.Database
	}
	// Before a partition is dropped, we must see all of its rows: none hidden by a policy, and none by an older snapshot.
	conn, err := replication.ConnectToRead(ctx, cfg, map[string]string{"row_security": "off", "default_transaction_isolation": "read committed"})
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // everything is committed
	reached, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	if !reached.Same(&server) {
		return hint.Errorf("make sure that all DSNs lead to the primary, and run it again", "the tables and the slot were reached on different servers")
	}
	var now time.Time
	if err := conn.QueryRow(ctx, `/* walferry:now */ select now(), set_config('lock_timeout', '10s', false)`).Scan(&now, nil); err != nil {
		return fmt.Errorf("read the server's clock: %w", err)
	}
	for _, outbox := range o.Database.Outbox {
		t := newTable(conn, outbox, now.Add(-o.Keep), horizon, o.DryRun)
		failed := t.prune(ctx)
		if failed == nil || t.deleted > 0 || t.dropped > 0 {
			o.Say(t.summary())
		}
		err = errors.Join(err, t.explain(failed))
		if conn.IsClosed() || ctx.Err() != nil {
			break
		}
	}
	return err
}
