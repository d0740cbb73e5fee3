package table

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/walferry/walferry/decode"
)

// mergeSQL returns a SELECT statement for the rows of all queries, because events of one key may be in several tables.
// Each table keeps its own order. If all have order columns that can be compared, these decide between tables too.
// Otherwise commit times or transaction IDs do.
func (s *Snapshot) mergeSQL(queries []Query, values bool) string {
	if len(queries) == 1 {
		return s.selectSQL(queries[0], values)
	}
	width := 0
	sorts := queries[0].sorting == sorted
	byColumn := sortAlike(queries)
	for _, q := range queries {
		width = max(width, len(s.selected(q, values)))
	}
	var names, branches []string
	for i := range width {
		names = append(names, "c"+strconv.Itoa(i))
	}
	for _, q := range queries {
		columns := s.selected(q, values)
		for i := firstColumn; i < width; i++ {
			if i == len(columns) {
				columns = append(columns, "null")
			}
			// The tables may differ in their types. Unlike a cast, format prints each type as pgoutput does.
			columns[i] = TextSQL(columns[i]) + ` collate "C"`
		}
		if sorts {
			columns = append(columns, s.sortKeys(q, byColumn))
		}
		// OFFSET keeps the planner from flattening the branches, which takes quadratic time.
		branches = append(branches, "(select "+strings.Join(columns, ", ")+s.from(q, q.only)+" offset 0)")
	}
	if !sorts {
		return union(branches)
	}
	return fmt.Sprintf("select %s from %s as u(%[1]s, k1, k2) order by k1%[3]s, k2, c%d, c%d, c%d",
		strings.Join(names, ", "), union(branches), queries[0].nulls(), number, tableOID, ctid)
}

// Comparable reports whether ReadAll sorts the rows of different tables by their order columns.
func (s *Snapshot) Comparable(ctx context.Context, queries []Query) (bool, error) {
	queries, err := s.prepareAll(ctx, queries)
	if err != nil {
		return false, err
	}
	return sortAlike(queries), nil
}

// sortAlike is Comparable for queries that are prepared.
func sortAlike(queries []Query) bool {
	return !slices.ContainsFunc(queries, func(q Query) bool { return q.sorts == "" || q.sorts != queries[0].sorts })
}

// sortKeys returns two expressions by which the rows of q are sorted among those of other tables.
func (s *Snapshot) sortKeys(q Query, byColumn bool) string {
	xid := s.xminSQL()
	command := "t.cmin::text::bigint"
	written := fmt.Sprintf("array[%s, %s]", xid, command)
	if s.CommitTimes { // as in orderBy
		written = fmt.Sprintf("array[coalesce(%s, 0), case when %s is null then %s else 0 end, %s, %[3]s]", commitMicros, commitTime, xid, command)
	}
	switch {
	case byColumn:
		return column(q.OrderColumn) + ", " + written
	case q.OrderColumn == "":
		return written + ", 0::bigint"
	}
	// No row overtakes one before it in this window. An updated row therefore holds back all later ones.
	window := s.orderBy(q)
	if q.Inferred {
		window = "partition by " + TextSQL(column(q.Table.Columns[decode.RoleAggregateID].Name)) + ` collate "C"` + window
	}
	return fmt.Sprintf("pg_catalog.max(%s) over (%s), row_number() over (%[2]s)", written, window)
}

// union returns the UNION ALL of statements as a balanced tree. A list of thousands would exceed Postgres' stack.
func union(statements []string) string {
	half := len(statements) / 2
	if half == 0 {
		return statements[0]
	}
	return "(" + union(statements[:half]) + " union all " + union(statements[half:]) + ")"
}
