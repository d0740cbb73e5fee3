// Package prune removes old rows from outbox tables, but only those that delivery.Decide releases.
//
// It takes a transaction snapshot, and waits until the slot has confirmed all WAL before it. Transactions below the snapshot's xmin had
// ended by then, so the bridge has passed them. A row's age proves nothing: a row with an old ID may have been committed a moment ago.
//
// With the audit, it then compares the old rows with their totals: see audit.go. release.go tells other readers of a table which rows they may delete.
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
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops/survey"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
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
	return bridge.Explain(o.Database.Name, o.WithSQL(ctx, func(own *pgx.Conn) error {
		if err := o.Resolve(ctx, own); err != nil {
			return err
		}
		p, err := o.begin(ctx, own)
		if err != nil {
			return err
		}
		defer p.close(ctx)
		return p.prune(ctx)
	}))
}

// pass is one look at the rows of all tables.
type pass struct {
	Options
	own     *pgx.Conn // has walferry's role
	conn    *pgx.Conn // reads and deletes the rows
	server  replication.Server
	horizon uint64 // the bridge has passed the transactions below it
	cutoff  time.Time
	judge   *judge
	tables  []*pruned
}

// begin waits for the bridge, and collects what is recorded about the rows. Resolve the patterns of o first.
func (o Options) begin(ctx context.Context, own *pgx.Conn) (_ *pass, err error) {
	p := &pass{Options: o, own: own}
	defer func() {
		if err != nil {
			p.close(ctx)
		}
	}()
	if p.server, err = o.Source().ReadServer(ctx, own); err != nil {
		return nil, err
	}
	now, proof, err := o.Source().AwaitProof(ctx, own, o.wait("prune"), false)
	if err = cmp.Or(err, proof.Err()); err != nil {
		return nil, err
	}
	p.horizon, _, _ = table.SnapshotLimits(now.Snapshot)
	p.audited = survey.Audited(o.DB, proof.Values)
	book, err := delivery.Open(ctx, o.DB, delivery.StreakOf(o.DB, proof))
	if err != nil {
		return nil, err
	}
	p.judge = &judge{Book: book}
	if _, err := book.AwaitUpdates(ctx, o.DB, o.Say); err != nil {
		return nil, err
	}
	if why := book.WhyLost(); why != "" {
		o.Say(why + ", so no row counts as delivered")
	}
	if err := p.connect(ctx); err != nil {
		return nil, err
	}
	for _, outbox := range o.Database.Outbox {
		t := newTable(p.conn, p.judge, outbox, p.cutoff, p.horizon, o.DryRun)
		t.background = o.Background
		p.tables = append(p.tables, t)
	}
	return p, nil
}

// connect opens p.conn, and sets the cutoff by the server's clock.
func (p *pass) connect(ctx context.Context) (err error) {
	if p.Admin == nil {
		p.conn, err = p.ConnectSQL(ctx)
	} else {
		cfg := p.Admin.Copy()
		cfg.Database = p.server.Database
		p.conn, err = p.ConnectAs(ctx, cfg)
	}
	if err != nil {
		return err
	}
	reached, err := p.Source().ReadServer(ctx, p.conn)
	if err != nil {
		return err
	}
	if !reached.Same(&p.server) {
		return hint.Errorf("make sure that all DSNs lead to the primary, and run it again", "the tables and the slot were reached on different servers")
	}
	var now time.Time
	if err := p.conn.QueryRow(ctx, `/* walferry:now */ select to_json(now())`).Scan(&now); err != nil {
		return fmt.Errorf("read the server's clock: %w", err)
	}
	p.cutoff = now.Add(-p.Keep)
	return nil
}

func (p *pass) close(ctx context.Context) {
	if p.conn != nil {
		database.Disconnect(ctx, p.conn)
	}
	if p.judge != nil {
		p.judge.close()
	}
}

// prune removes the old rows that neither this database nor another reader needs.
func (p *pass) prune(ctx context.Context) error {
	list, err := readers.ReadWithSigns(ctx, p.own, p.Settings)
	if err != nil {
		return err
	}
	list.Expect(p.Neighbours())
	for _, t := range p.tables {
		t.others = newSharing(list, p.own, t.outbox.Table, p.server.SystemID)
	}
	return p.withAudit(ctx, p.own, p.tables, audit.Until(p.cutoff), p.remove)
}

// remove prunes the tables. If one fails, it continues with the others.
func (p *pass) remove(ctx context.Context) (err error) {
	if err := p.judge.holdKeys(ctx, p.DB, p.tables); err != nil {
		return err
	}
	for _, t := range p.tables {
		failed := t.prune(ctx)
		rowsStay := t.kept != kept{} || t.notDeleted > 0
		eventful := t.deleted > 0 || t.dropped > 0 || rowsStay
		if eventful || failed == nil && !p.Background {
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
