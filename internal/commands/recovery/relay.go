package recovery

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// shapes returns the tables of the queries.
func shapes(ctx context.Context, conn *pgx.Conn, queries ...table.Query) ([]*columnguess.Table, error) {
	var names []replication.Table
	for _, q := range queries {
		names = append(names, database.Published(q.Table))
	}
	return columnguess.Read(ctx, conn, names...)
}

// RelayAdvice points to the condition of a backfill if one of the tables seems to be read by a polling relay, and warns if that table's unsent
// rows have no known order or no payload. Without such a table, it checks only the payloads of the first. db must have a table.
func RelayAdvice(ctx context.Context, db database.DB, conn *pgx.Conn) (string, error) {
	resolved, err := db.ResolveAll(ctx, conn) // a backfill sorts by the inferred order column
	if err != nil {
		return "", err
	}
	queries := resolved.Queries()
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
	for _, item := range tables[0].ReviewTombstones(ctx, columnguess.TombstonesOf(&db.Database.Outbox[q.Source]), q.Where) {
		parts = append(parts, item.Sentence())
	}
	return strings.Join(parts, ". Also, "), nil
}

// firstRelayed returns the advice for the first table that a polling relay seems to read, and its query.
func firstRelayed(ctx context.Context, conn *pgx.Conn, queries []table.Query) (columnguess.Advice, table.Query, error) {
	tables, err := shapes(ctx, conn, queries...)
	for i, t := range tables {
		if advice, err := t.BackfillAdvice(ctx); advice.Text != "" || err != nil {
			return advice, queries[i], err
		}
	}
	return columnguess.Advice{}, table.Query{}, err
}

// orderWarning is columnguess.Table.OrderWarning for the rows of q.
func orderWarning(ctx context.Context, conn *pgx.Conn, q table.Query) (string, error) {
	tables, err := shapes(ctx, conn, q)
	if err != nil {
		return "", err
	}
	return tables[0].OrderWarning(ctx, q.Table.Columns[decode.RoleAggregateID].Name, q.OrderColumn, q.Where)
}
