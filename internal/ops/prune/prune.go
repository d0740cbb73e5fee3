// Package prune removes old rows from outbox tables, but only rows that are known to be settled: see package delivery.
//
// It takes a transaction snapshot, and waits until the slot has confirmed all WAL before it. Transactions below the snapshot's xmin had
// ended by then, so the bridge has passed them. A row's age proves nothing: a row with an old ID may have been committed a moment ago.
//
// With the audit, it then compares the old rows with their totals, and keeps each period that has unsent rows: see audit.go.
package prune

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Options say which rows are removed. If Admin is set, that role removes them.
type Options struct {
	database.DB
	Keep    time.Duration // younger rows stay, by Postgres' clock
	DryRun  bool          // count, and change nothing
	Timeout time.Duration // limits the wait for the bridge
	Say     func(string)  // gets each line for the user
	Pruned  func(Result)  // if not nil, gets the result of each table
	// Background is for a running bridge: it rests between its steps, and gives way to writers and to commands.
	Background bool

	audited bool // there may be totals of the audit
}

// Run prunes the outbox tables of one database. If it is interrupted, it can be run again. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) error {
	if len(o.Database.Outbox)+len(o.Database.Patterns) == 0 {
		o.Say("no outbox table is configured, so there is nothing to prune")
		return nil
	}
	return bridge.Explain(o.Database.Name, o.WithSQL(ctx, func(conn *pgx.Conn) error {
		server, err := o.Source().ReadServer(ctx, conn)
		if err != nil {
			return err
		}
		snapshot, streak, err := o.awaitProof(ctx, conn, "prune", false)
		if err != nil {
			return err
		}
		book, err := delivery.Open(ctx, o.DB, streak)
		if err != nil {
			return err
		}
		defer book.Close()
		if err := book.Omission.CheckSettled(); err != nil {
			return err
		}
		if _, err := book.AwaitUpdates(ctx, o.DB, o.Say); err != nil {
			return err
		}
		if why := book.WhyLost(); why != "" {
			o.Say(why + ", so no row counts as delivered")
		}
		horizon, _, _ := table.SnapshotLimits(snapshot)
		return o.pruneTables(ctx, conn, server, horizon, &judge{Book: book})
	}))
}

// AssumeDelivered records a person's word that all rows so far were delivered, or need not be. Open dead letters stay open. Its errors are *bridge.Error.
func AssumeDelivered(ctx context.Context, o Options) error {
	return bridge.Explain(o.Database.Name, o.WithSQL(ctx, func(conn *pgx.Conn) error {
		lost, err := delivery.LostTopics(ctx, o.DB)
		if err != nil {
			return err
		}
		snapshot, streak, err := o.awaitProof(ctx, conn, "settle", true)
		if err != nil {
			return err
		}
		expired, err := state.Expired(ctx, o.Letters)
		if err != nil {
			return err
		}
		s := delivery.NewSettlement(o.DB, snapshot, expired)
		s.Lost = lost
		if err := s.Save(ctx, o.DB, streak); err != nil {
			return err
		}
		if err := streak.SettleOmission(ctx, o.DB); err != nil {
			return err
		}
		if err := o.settleTotals(ctx, conn); err != nil {
			return err
		}
		o.Say(plural.Sprintf("the rows of %d table{|s} count as delivered up to transaction %d, except for dead letters", len(s.Owed), s.Checked))
		return nil
	}))
}

// awaitProof resolves the patterns of o, and calls source.Source.AwaitProof. It returns the snapshot of the moment.
func (o *Options) awaitProof(ctx context.Context, conn *pgx.Conn, command string, all bool) (snapshot string, _ *delivery.Streak, _ error) {
	if err := o.Resolve(ctx, conn); err != nil {
		return "", nil, err
	}
	now, proof, err := o.Source().AwaitProof(ctx, conn, o.wait(command), all)
	if err = cmp.Or(err, proof.Err()); err != nil {
		return "", nil, err
	}
	o.audited = o.Database.Audit || audit.InUse(proof.Values, o.CheckpointKey())
	return now.Snapshot, delivery.StreakOf(o.DB, proof), nil
}

// pruneTables removes old rows of transactions below the horizon.
func (o Options) pruneTables(ctx context.Context, own *pgx.Conn, server replication.Server, horizon uint64, j *judge) error {
	cfg := own.Config()
	if o.Admin != nil {
		cfg = o.Admin.Copy()
		cfg.Database = server.Database
	}
	conn, err := o.ConnectAs(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // everything is committed
	reached, err := o.Source().ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	if !reached.Same(&server) {
		return hint.Errorf("make sure that all DSNs lead to the primary, and run it again", "the tables and the slot were reached on different servers")
	}
	var now time.Time
	if err := conn.QueryRow(ctx, `/* walferry:now */ select to_json(now())`).Scan(&now); err != nil {
		return fmt.Errorf("read the server's clock: %w", err)
	}
	var tables []*pruned
	for _, outbox := range o.Database.Outbox {
		t := newTable(conn, j, outbox, now.Add(-o.Keep), horizon, o.DryRun)
		t.background = o.Background
		tables = append(tables, t)
	}
	return o.withAudit(ctx, own, tables, now.Add(-o.Keep), func(ctx context.Context) error { return o.remove(ctx, j, tables) })
}

// remove prunes the tables. If one fails, it continues with the others.
func (o Options) remove(ctx context.Context, j *judge, tables []*pruned) (err error) {
	defer j.close()
	if err := j.holdKeys(ctx, o.DB, tables); err != nil {
		return err
	}
	for _, t := range tables {
		failed := t.prune(ctx)
		if failed == nil && (!o.Background || t.kept != kept{}) || t.deleted > 0 || t.dropped > 0 {
			o.Say(t.summary() + t.kept.summary(o.DB))
			if o.Pruned != nil {
				o.Pruned(t.result())
			}
		}
		err = errors.Join(err, t.explain(ctx, failed))
		if t.conn.IsClosed() || ctx.Err() != nil {
			break
		}
	}
	return err
}
