package table

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/walferry/walferry/decode"
)

// results returns the result columns of each query, so that they fit into one union.
func (s *Snapshot) results(queries []Query, values bool) (results [][]string) {
	width := 0
	for _, q := range queries {
		columns := s.selected(q, values)
		results = append(results, columns)
		width = max(width, len(columns))
	}
	for i := firstColumn; i < width; i++ {
		if haveOneType(queries, i-firstColumn) {
			continue // a large value then stays in its TOAST table until it is sent
		}
		for n := range results {
			if i == len(results[n]) {
				results[n] = append(results[n], "null")
			}
			// Unlike a cast, format prints each type as pgoutput does.
			results[n][i] = TextSQL(results[n][i]) + ` collate "C"`
		}
	}
	return results
}

// haveOneType reports whether all queries read the column with index i, and give it the same type.
func haveOneType(queries []Query, i int) bool {
	typeOf := func(q Query) uint32 {
		if i >= len(q.Table.Columns) || !q.selects(i) {
			return 0
		}
		return q.layout.Types[i].OID
	}
	first := typeOf(queries[0])
	differs := func(q Query) bool { return typeOf(q) != first }
	return len(queries) == 1 || first != 0 && !slices.ContainsFunc(queries, differs)
}

// scanSQL returns a statement for the rows of all queries, in any order. columns has the result
// columns of each query.
func (s *Snapshot) scanSQL(queries []Query, columns [][]string) string {
	var branches []string
	for i, q := range queries {
		branches = append(branches, "select "+strings.Join(columns[i], ", ")+s.from(q, q.only))
	}
	if len(branches) == 1 {
		return branches[0]
	}
	return union(branches)
}

// mergeKeys returns the keys that sort the rows of each query among those of the others, because
// events of one key may be in several tables. Each table keeps its own order. If all have order
// columns that can be compared, these decide between tables too. Otherwise commit times or
// transaction IDs do. The last three keys are the number of the query, tableoid and ctid.
func (s *Snapshot) mergeKeys(queries []Query) (keys [][]sortKey) {
	byColumn := sortAlike(queries)
	for _, q := range queries {
		first, second := s.keysAmongTables(q, byColumn)
		keys = append(keys, []sortKey{
			{sql: first, nullsFirst: q.Inferred}, {sql: second}, {sql: strconv.Itoa(q.number)}, {sql: "t.tableoid"}, {sql: "t.ctid"},
		})
	}
	return keys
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

// keysAmongTables returns two expressions by which the rows of q are sorted among those of other tables.
func (s *Snapshot) keysAmongTables(q Query, byColumn bool) (first, second string) {
	xid := s.xminSQL()
	command := "t.cmin::text::bigint"
	written := fmt.Sprintf("array[%s, %s]", xid, command)
	if s.CommitTimes { // as in orderKeys
		written = fmt.Sprintf("array[coalesce(%s, 0), case when %s is null then %s else 0 end, %s, %[3]s]", commitMicros, commitTime, xid, command)
	}
	switch {
	case byColumn:
		return column(q.OrderColumn), written
	case q.OrderColumn == "":
		return written, "0::bigint"
	}
	// No row overtakes one before it in this window. An updated row therefore holds back all later ones.
	window := s.tableOrderSQL(q)
	if q.Inferred {
		window = "partition by " + TextSQL(column(q.Table.Columns[decode.RoleAggregateID].Name)) + ` collate "C"` + window
	}
	return "pg_catalog.max(" + written + ") over (" + window + ")", "row_number() over (" + window + ")"
}

// union returns the UNION ALL of statements as a balanced tree. A list of thousands would exceed Postgres' stack.
func union(statements []string) string {
	half := len(statements) / 2
	if half == 0 {
		// OFFSET keeps the planner from flattening the branches, which takes quadratic time.
		return "(" + statements[0] + " offset 0)"
	}
	return "(" + union(statements[:half]) + " union all " + union(statements[half:]) + ")"
}
