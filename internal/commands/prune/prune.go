// Package prune removes old rows from outbox tables, but only those that delivery.Decide releases.
//
// It takes a transaction snapshot, and waits until the slot has confirmed all WAL before it. Transactions below the
// snapshot's xmin had ended by then, so the bridge has passed them. A row's age proves nothing: a row with an old ID
// may have been committed a moment ago.
//
// With the audit, it then compares the old rows with their totals: see audit.go. judge.go collects the facts about each
// row. partition.go finds the partitions whose rows may all be deleted, and drop.go drops them. delete.go deletes single
// rows, which steps.go finds. In a running bridge, postpone.go first exempts a partition that can soon be dropped.
// dependents.go finds the views and foreign keys that restrict all this, and package deletion guards each statement.
//
// release.go tells other readers of a table which transactions they may delete. Only a running bridge does that, at
// intervals. The command does not.
package prune

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Options say which rows are removed. If Admin is set, that role removes them.
type Options struct {
	DB      database.DB
	Keep    time.Duration // younger rows stay, by Postgres' clock
	DryRun  bool          // count, and change nothing
	Timeout time.Duration // limits the wait for the bridge
	Say     func(string)  // gets each line for the user
	Pruned  func(Result)  // if not nil, gets the result of each table
	// Background is for a running bridge: it rests between its steps, gives way to writers and to commands, and waits
	// for a partition that expires soon.
	Background bool
	// Rests, if not nil, adds up the rests of a run in the background.
	Rests *wait.Rests
	// Progress, if not nil, gets the number of rows that the present stage has read. The total is 0, for unknown.
	Progress func(stage string, done, total int64)
}

// Run prunes the outbox tables of one database, and then its closed dead letters. If it is interrupted, it can be run
// again. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) error {
	if len(o.DB.Database.Outbox)+len(o.DB.Database.Patterns) == 0 {
		if !o.Background {
			o.Say("no outbox table is configured, so there are no rows to prune")
		}
		return bridge.Explain(o.DB.Database.Name, o.purgeLetters(ctx, time.Now().Add(-o.Keep), false))
	}
	return bridge.Explain(o.DB.Database.Name, o.DB.PG.With(ctx, func(own *pgx.Conn) error {
		if _, err := o.DB.Resolve(ctx, own); err != nil {
			return err
		}
		p, err := o.begin(ctx, own)
		if err != nil {
			return err
		}
		defer p.close(ctx)
		err = p.prune(ctx)
		if ctx.Err() != nil || errors.Is(err, audit.ErrGaveWay) {
			return err
		}
		return errors.Join(err, p.purgeLetters(ctx, p.cutoff, true))
	}))
}

// pass is what one call of Run or Release knows before it reads a row.
type pass struct {
	Options

	// own has walferry's role, and belongs to the caller of begin.
	own *pgx.Conn

	// conn reads and deletes the rows. It has the role of Admin if that is set, and reaches the same server as own.
	conn *pgx.Conn

	// systemID identifies the cluster. The release of another reader counts only for this cluster.
	systemID string

	serverVersion int

	// horizon is a transaction ID. All transactions below it have ended, and the proof of delivery was read afterwards.
	// No row of a later transaction is deleted.
	horizon uint64

	// cutoff is the time before which a row is old, by the server's clock.
	cutoff time.Time

	// audited says that there may be totals or alarms, even if the audit is off now.
	audited bool

	judge *judge

	// checked counts the rows that were read to decide whether they stay.
	checked int64
}

func (p *pass) countChecked(rows int64) {
	p.checked += rows
	if p.Progress != nil {
		p.Progress("rows checked for deletion", p.checked, 0)
	}
}

// begin waits for the bridge, and collects what is recorded about the rows. Resolve the patterns of o first.
func (o Options) begin(ctx context.Context, own *pgx.Conn) (_ *pass, err error) {
	server, err := o.DB.Source().ReadServer(ctx, own)
	if err != nil {
		return nil, err
	}
	now, proof, err := o.DB.Source().AwaitProof(ctx, own, o.wait("prune"), false)
	if err = cmp.Or(err, proof.Err()); err != nil {
		return nil, err
	}
	horizon, _, _ := table.SnapshotLimits(now.Snapshot)
	audited := resend.Audited(o.DB, proof.Values)
	evidence, err := delivery.Open(ctx, o.DB, delivery.StreakOf(o.DB, proof))
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			evidence.Close()
		}
	}()
	if _, err := evidence.AwaitUpdates(ctx, o.DB, o.Say); err != nil {
		return nil, err
	}
	for _, line := range evidence.DescribeLoss() {
		o.Say(line)
	}
	conn, err := o.connect(ctx, server.Database)
	if err != nil {
		return nil, err
	}
	clock, err := o.readClock(ctx, conn, server)
	if err != nil {
		pg.Disconnect(ctx, conn)
		return nil, err
	}
	return &pass{
		Options:       o,
		own:           own,
		conn:          conn,
		systemID:      server.SystemID,
		serverVersion: server.Version,
		horizon:       horizon,
		cutoff:        clock.Add(-o.Keep),
		audited:       audited,
		judge:         &judge{Evidence: evidence},
	}, nil
}

// connect opens the connection that reads and deletes the rows.
func (o Options) connect(ctx context.Context, databaseName string) (*pgx.Conn, error) {
	if o.DB.Admin == nil {
		return o.DB.PG.Connect(ctx)
	}
	cfg := o.DB.Admin.Copy()
	cfg.Database = databaseName
	return o.DB.PG.ConnectAs(ctx, cfg)
}

// readClock returns the time of a server. It fails if conn has reached another server, whose rows the proof is not
// about.
func (o Options) readClock(ctx context.Context, conn *pgx.Conn, server replication.Server) (now time.Time, _ error) {
	reached, err := o.DB.Source().ReadServer(ctx, conn)
	if err != nil {
		return now, err
	}
	if !reached.Same(&server) {
		return now, hint.Errorf("make sure that all DSNs lead to the primary, and run it again",
			"the tables and the slot were reached on different servers")
	}
	if err := conn.QueryRow(ctx, `/* walferry:now */ select to_json(now())`).Scan(&now); err != nil {
		return now, fmt.Errorf("read the server's clock: %w", err)
	}
	return now, nil
}

func (p *pass) close(ctx context.Context) {
	pg.Disconnect(ctx, p.conn)
	p.judge.close()
}

// prune removes the old rows that neither this database nor another reader needs.
func (p *pass) prune(ctx context.Context) error {
	list, err := readers.ReadWithSigns(ctx, p.own, p.DB.Settings)
	if err != nil {
		return err
	}
	list.Expect(p.DB.Neighbours())
	tables := p.newPruners(list)
	for _, t := range tables {
		t.failure = p.findOld(ctx, t)
	}
	old := func(t *pruner) audit.Span { return audit.Until(t.cutoff) }
	return p.withTables(ctx, tables, old, p.remove)
}

// remove prunes the tables. If a table fails, it continues with the others.
func (p *pass) remove(ctx context.Context, tables []*pruner) (err error) {
	if err := p.judge.holdKeys(ctx, p.DB, tables); err != nil {
		return err
	}
	allDelivered := p.allDelivered(tables)
	for _, t := range tables {
		if t.skipped(ctx) { // another table may have its name now
			continue
		}
		p.countChecked(0) // the comparison has ended
		t.allDelivered = allDelivered
		failed := t.prune(ctx)
		rowsStay := t.kept != kept{} || t.notDeleted > 0 || t.busy > 0
		eventful := t.deleted > 0 || t.dropped > 0 || t.truncated > 0 || rowsStay
		commandSucceeded := failed == nil && !p.Background
		if eventful || commandSucceeded {
			result := t.result(ctx)
			p.Say(t.summary(result))
			if p.Pruned != nil {
				p.Pruned(result)
			}
		}
		err = errors.Join(err, t.explain(ctx, failed))
		if t.conn.IsClosed() || ctx.Err() != nil {
			break
		}
	}
	return err
}
