package prune

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// This file divides a leaf into steps, each of which is a FROM clause with a WHERE. A step only says where to look: it
// may have any row, and delete.go decides which of them go.

const (
	// stepPages is the size of a step that goes by physical position, which needs no index: 2 MiB of the table.
	stepPages = 256
	// stepRows is the size of a step that goes by the index on the age.
	stepRows = 5000
	// probeRows limits each search of the index for undated rows.
	probeRows = 1000
)

// asFilter returns a condition for which Postgres uses no index. With outdated statistics, it might otherwise read all
// old rows for each step.
func asFilter(condition string) string { return "(" + condition + ") is true" }

// eachStep visits steps that together have each old row of a leaf. It counts the undated rows that are in no step.
func (t *pruner) eachStep(ctx context.Context, l leaf, visit func(from string) error) error {
	switch {
	case l.Young && t.outbox.TimeColumn != "": // a range has no NULL, but it may have UUIDs of other versions
		return nil
	case l.SortsByAge && l.Index != audit.NoIndex:
		if err := t.probeUndated(ctx, l); err != nil {
			return err
		}
		return t.eachStepByAge(ctx, l, visit)
	}
	for page := int64(0); page < l.Pages; page += stepPages {
		if err := visit(l.fromStep(page)); err != nil {
			return err
		}
	}
	return nil
}

// eachStepByAge follows the index. It ends at the newest old row that it sees at first, so that it does not chase a
// writer of backdated rows.
func (t *pruner) eachStepByAge(ctx context.Context, l leaf, visit func(from string) error) error {
	age := t.ageColumn()
	var newest string
	if err := t.probe(ctx, "select "+t.ageSQL(l, age+" < "+t.age.Limit, l.Index.Descending()), &newest); err != nil || newest == "" {
		return err
	}
	is := func(operator, value string) string {
		return age + " " + operator + " " + pg.QuoteLiteral(value)
	}
	order := l.Index.Ascending()
	for rest := "true"; ; {
		remaining := rest + " and " + is("<=", newest)
		sql := "select " + t.ageSQL(l, remaining, order) + ", " + t.ageSQL(l, remaining, fmt.Sprint(order, " offset ", stepRows))
		var first, next string // the ages at which this step and the following one begin
		err := t.probe(ctx, sql, &first, &next)
		switch {
		case err != nil, first == "":
			return err
		case next == "":
			return visit(l.from(is(">=", first) + " and " + is("<=", newest)))
		case next == first:
			err = t.eachStepOfOneAge(ctx, l, is("=", first), visit)
			rest = is(">", first)
		default:
			err = visit(l.from(is(">=", first) + " and " + is("<", next)))
			rest = is(">=", next)
		}
		if err != nil {
			return err
		}
	}
}

// eachStepOfOneAge is for more than stepRows rows of the same age, such as those of one transaction or date. The index
// cannot divide them, but it tells their pages.
func (t *pruner) eachStepOfOneAge(ctx context.Context, l leaf, hasAge string, visit func(from string) error) error {
	var pages []int64
	sql := fmt.Sprintf("select array(select distinct (ctid::text::point)[0]::bigint / %d * %[1]d %s)", stepPages, l.from(hasAge))
	if err := t.probe(ctx, sql, &pages); err != nil {
		return err
	}
	for _, page := range pages {
		if err := visit(l.fromStep(page) + " and " + asFilter(hasAge)); err != nil {
			return err
		}
	}
	return nil
}

// probeUndated counts the rows whose age is NULL, and the UUIDs of other versions that sort after the present. Those
// before the cutoff are in a step. The few in between are found when the cutoff has passed them.
func (t *pruner) probeUndated(ctx context.Context, l leaf) error {
	age := t.ageColumn()
	ranges := []string{age + " is null"}
	if t.outbox.TimeColumn == "" {
		ranges = append(ranges, age+" >= "+t.present+" "+l.Index.Descending())
	}
	for _, rows := range ranges {
		var undated int64
		sql := fmt.Sprintf("select count(*) from (select %s %s limit %d) as t where (%s) is not true",
			age, l.from(rows), probeRows, t.age.Dated)
		if err := t.probe(ctx, sql, &undated); err != nil {
			return err
		}
		t.undated += undated
		t.moreUndated = t.moreUndated || undated == probeRows
	}
	return nil
}

func (t *pruner) ageColumn() string { return "t." + pg.QuoteIdentifier(t.age.Column) }

// ageSQL returns an SQL expression for the age of the first row that meets a condition, as text. It is empty if there
// is no such row. order has the clauses ORDER BY and OFFSET.
func (t *pruner) ageSQL(l leaf, condition, order string) string {
	return fmt.Sprintf("coalesce((select %s %s %s limit 1)::text, '')", t.ageColumn(), l.from(condition), order)
}

// probe reads the only row of a query that must use the index on the age, whatever the statistics say.
func (t *pruner) probe(ctx context.Context, sql string, into ...any) error {
	const byIndex = `set local enable_seqscan = off; set local enable_bitmapscan = off; set local enable_sort = off;
		set local jit = off; set local max_parallel_workers_per_gather = 0`
	return t.transact(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, byIndex); err != nil {
			return err
		}
		return searchpath.QueryRow(ctx, t.conn, "/* walferry:probe */ "+sql).Scan(into...)
	})
}
