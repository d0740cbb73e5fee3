package auditing

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
)

// repair publishes the periods that have unsent rows, and corrects their totals. The totals do not tell which rows those are, so it publishes all.
// alone says that no bridge runs.
func (o *Options) repair(ctx context.Context, conn *pgx.Conn, a *audit.Audit, alone bool) error {
	var queries []table.Query
	for i, q := range o.Queries() {
		q.Where = a.Results()[i].Unsent()
		if q.Where != "" {
			queries = append(queries, q)
		}
	}
	lock, err := ops.LockApart(ctx, o.DB)
	if lock != nil {
		defer func() { _ = lock.Close(context.WithoutCancel(ctx)) }() // it has written nothing
	}
	if err != nil {
		return err
	}
	r := &repair{Options: o, conn: conn, alone: alone, queries: queries, findings: database.NewFindings(o.DB)}
	err = ops.Steps(ctx, r.open, r.announce, r.publish)
	r.close(ctx)
	if err != nil {
		return err
	}
	if alone {
		return a.Excuse(ctx, r.findings)
	}
	return a.Correct(ctx, r.findings)
}

type repair struct {
	*Options
	conn     *pgx.Conn
	alone    bool
	queries  []table.Query
	findings *audit.Findings

	snapshot *table.Snapshot
	book     *delivery.Book
}

// open takes a snapshot, and waits until the bridge has passed it. So no row overtakes one that the bridge has yet to send.
func (r *repair) open(ctx context.Context) (err error) {
	resolved := r.DB // the queries must stay those of r.DB
	if r.snapshot, err = resolved.OpenTables(ctx); err != nil {
		return err
	}
	if r.alone {
		r.book, err = delivery.Open(ctx, r.DB, nil)
		return err
	}
	_, proof, err := r.Source().AwaitProof(ctx, r.conn, r.wait(), true)
	if err = cmp.Or(err, proof.Err()); err != nil {
		return err
	}
	r.book, err = delivery.Open(ctx, r.DB, delivery.StreakOf(r.DB, proof))
	return err
}

func (r *repair) close(ctx context.Context) {
	if r.snapshot != nil {
		r.snapshot.Close(ctx)
	}
	if r.book != nil {
		r.book.Close()
	}
}

func (r *repair) announce(ctx context.Context) error {
	total := int64(0)
	for _, q := range r.queries {
		n, err := r.snapshot.Count(ctx, q)
		if err != nil {
			return err
		}
		total += n
	}
	r.Say(fmt.Sprintf("this may repeat events: it publishes all rows of the periods that have unsent rows (%d), and %s", total, publish.Late))
	return nil
}

func (r *repair) publish(ctx context.Context) error {
	server, err := r.Source().ReadServer(ctx, r.conn)
	if err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	lastValues := &delivery.LastValues{DB: r.DB, Book: r.book, Say: r.Say}
	defer lastValues.Close()
	r.book.Keys.DoubtRows(r.queries)
	out, err := publish.Start(ctx, publish.Options{
		DB: r.DB, Rules: publish.Rules{Parked: r.book.Keys, LastValues: lastValues}, Server: server, Late: true, Book: r.book, Doubted: true,
		Open: publish.To(r.Broker, delivery.Noting(r.DB, r.PublishingRows())), Fail: fail, Timeout: r.Timeout,
	})
	if err != nil {
		return err
	}
	defer out.Close()
	err = r.snapshot.ReadAll(ctx, r.book.Classify(r.queries), func(row *table.Row, broken *table.RowError) error {
		if !audit.Compared(row) || r.book.Omitted(row) {
			return nil
		}
		r.findings.See(row)
		_, err := out.Row(ctx, row, broken)
		return err
	})
	if err == nil {
		err = out.Finish(ctx)
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	r.Say(fmt.Sprintf("rows published: %d", out.Counts[delivery.Delivered]))
	for _, line := range out.Counts.Lines() {
		r.Say(line)
	}
	return nil
}
