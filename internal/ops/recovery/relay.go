package recovery

import (
	"cmp"
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/ops/shape"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// checkRelay looks for the work of a polling relay, if a backfill without a condition is about to publish rows. Records
// without an id cannot be matched with rows. Other producers write such records too, so it fails only if a table also
// has a status.
func (r *recovery) checkRelay(ctx context.Context, c *candidates, found searchResult) error {
	plainBackfill := r.backfill && !r.restart && r.Where == ""
	if !plainBackfill || found.missing == 0 {
		return nil
	}
	advice := ""
	err := c.snapshot.With(func(conn *pgx.Conn) error {
		first, _, err := firstRelayed(ctx, conn, c.queries)
		advice = first.Text
		return err
	})
	unnamed := plural.Sprintf("the topics have %d record{|s} without an id, which cannot be matched with rows", found.recordsWithoutID)
	switch {
	case err != nil:
		return err
	case found.recordsWithoutID > 0 && advice != "":
		return hint.Errorf(advice+". --where true publishes all rows", "%s: %d row{|s} would be published, perhaps for the second time", unnamed, found.missing)
	case found.recordsWithoutID > 0:
		r.Say("note: " + unnamed + ". If a polling relay wrote them, their rows are published again; --where leaves rows out")
	case advice != "":
		r.Say("note: " + advice)
	}
	return nil
}

// shapes returns the tables of the queries.
func shapes(ctx context.Context, conn *pgx.Conn, queries ...table.Query) ([]*shape.Table, error) {
	var names []replication.Table
	for _, q := range queries {
		names = append(names, database.Published(q.Table))
	}
	return shape.Read(ctx, conn, names...)
}

// RelayAdvice points to the condition of a backfill if one of the tables seems to be read by a polling relay, and warns if that table's unsent
// rows have no known order or no payload. Without such a table, it checks only the payloads of the first. db must have a table.
func RelayAdvice(ctx context.Context, db database.DB, conn *pgx.Conn) (string, error) {
	queries := db.Queries()
	advice, q, err := firstRelayed(ctx, conn, queries)
	if err != nil {
		return "", err
	}
	if advice.Text == "" {
		q = queries[0]
	}
	q.Where = advice.NotSent
	tables, err := shapes(ctx, conn, q)
	if err != nil {
		return "", err
	}
	var parts []string
	if advice.Text != "" {
		warning, err := orderWarning(ctx, conn, q)
		if err != nil {
			return "", err
		}
		if warning != "" {
			advice.Text += ". But " + warning
		}
		parts = append(parts, advice.Text)
	}
	for _, item := range tables[0].ReviewTombstones(ctx, shape.TombstonesOf(&db.Database.Outbox[q.Source]), q.Where) {
		parts = append(parts, item.Sentence())
	}
	return strings.Join(parts, ". Also, "), nil
}

// firstRelayed returns the advice for the first table that a polling relay seems to read, and its query.
func firstRelayed(ctx context.Context, conn *pgx.Conn, queries []table.Query) (shape.Advice, table.Query, error) {
	tables, err := shapes(ctx, conn, queries...)
	for i, t := range tables {
		if advice, err := t.BackfillAdvice(ctx); advice.Text != "" || err != nil {
			return advice, queries[i], err
		}
	}
	return shape.Advice{}, table.Query{}, err
}

// orderWarning is shape.Table.OrderWarning for the rows of q.
func orderWarning(ctx context.Context, conn *pgx.Conn, q table.Query) (string, error) {
	tables, err := shapes(ctx, conn, q)
	if err != nil {
		return "", err
	}
	return tables[0].OrderWarning(ctx, q.Table.Columns[decode.RoleAggregateID].Name, q.OrderColumn, q.Where)
}

// warnOfTombstones tells the user at once how many rows of q have no payload.
func (r *recovery) warnOfTombstones(ctx context.Context, snapshot *table.Snapshot, q table.Query) error {
	var tables []*shape.Table
	err := snapshot.With(func(conn *pgx.Conn) (err error) {
		tables, err = shapes(ctx, conn, q)
		return err
	})
	if err != nil {
		return err
	}
	rule := shape.TombstonesOf(&r.Database.Outbox[q.Source])
	condition := tables[0].TombstoneCondition(rule)
	if condition == "" {
		return nil
	}
	q.Where = condition + " and (" + cmp.Or(q.Where, "true") + "\n)" // the user's condition may end with a comment
	n, err := snapshot.Count(ctx, q)
	for _, item := range tables[0].DescribeTombstones(rule, n) {
		r.Say("warning: " + item.Sentence())
	}
	return err
}

// warnOfOrder tells the user at once if updates may have changed the order of the rows of q.
func (r *recovery) warnOfOrder(ctx context.Context, snapshot *table.Snapshot, q table.Query) error {
	return snapshot.With(func(conn *pgx.Conn) error {
		warning, err := orderWarning(ctx, conn, q)
		if warning != "" {
			r.Say("warning: " + warning)
		}
		return err
	})
}
