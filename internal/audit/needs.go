package audit

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// Needs is what a table lacks for the audit.
type Needs struct {
	// Obstacle keeps a running bridge from auditing the table, or is nil.
	Obstacle *Obstacle

	// Index is true if the obstacle is only that the ages have no index.
	Index bool

	// Ages, if not "", says why the rows have no age. That also keeps them from being pruned.
	Ages string
}

// Needs returns what the table lacks for the role of conn.
func (t *Table) Needs(ctx context.Context, conn *pgx.Conn) (needs Needs, _ error) {
	c, err := t.describe(ctx, conn)
	if err != nil {
		return needs, err
	}

	needs.Obstacle = t.obstacle(&c, true)
	withoutIndex := t.obstacle(&c, false)
	needs.Index = needs.Obstacle != nil && withoutIndex == nil

	if withoutIndex != nil {
		if !t.hasTimeColumn() && withoutIndex.Hint == SetTimeColumn {
			needs.Ages = withoutIndex.Reason
		}
		return needs, nil
	}

	undated, err := t.isUndated(ctx, conn, &c)
	switch column := t.ageColumn(&c).Name; {
	case undated && t.hasTimeColumn():
		needs.Ages = fmt.Sprintf("column %q is NULL", column)
	case undated:
		needs.Ages = fmt.Sprintf("column %q has no UUIDv7", column)
	}
	return needs, err
}

// isUndated reports whether most of the first rows have no age. That does not count if the writers have changed since,
// which a row of the last day shows.
func (t *Table) isUndated(ctx context.Context, conn *pgx.Conn, c *catalog) (undated bool, _ error) {
	sql := fmt.Sprintf("/* walferry:undated */ select avg(undated::int) > 0.5 is true from (select %s as undated from %s as t limit 100) first",
		t.undatedSQL(), t.relation())

	s := scanner{Table: t, catalog: *c}
	if s.hasRanges() {
		const day = 24 * 60
		now := MinuteOf(time.Now())
		lastDay := s.within(Span{From: now - day, To: now + day})
		sql = fmt.Sprintf("select (%s) and not exists (select from %s as t where %s)", sql, t.relation(), lastDay)
	}

	err := searchpath.QueryRow(ctx, conn, sql).Scan(&undated)
	if isLocked := match.SQLState(pgerrcode.LockNotAvailable)(err); isLocked {
		return false, nil
	}
	return undated, err
}

// undatedSQL returns the condition that a row has no age.
func (t *Table) undatedSQL() string {
	age := pg.QuoteIdentifier(t.Columns[t.age].Name)
	if t.hasTimeColumn() {
		return age + " is null"
	}
	return age + "::text not like '________-____-7%'"
}
