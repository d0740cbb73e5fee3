package table

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
)

// Postgres writes all columns of a large sort to its disk. So a sorted read sorts only the keys and
// the places of its rows, and then fetches each row by its place:
//
//	select r.* from (select KEYS from TABLE order by KEYS) as k
//	left join lateral (select COLUMNS from TABLE where ctid = k.ctid) as r on true order by KEYS
//
// The second ORDER BY makes the order a promise, and costs nothing, because the planner knows that
// the loop keeps it. With the outer join, a row that is not found is an error, and not left out.

// readSQL returns the statement of a read. It has the tables' own columns only if values is true.
func (s *Snapshot) readSQL(queries []Query, values bool) string {
	if queries[0].sorting != sorted {
		return s.scanSQL(queries, s.results(queries, values))
	}
	sort := s.newSorter(queries)
	if !fetchesByPlace(queries) {
		return sort.wholeRowsSQL(s.results(queries, values))
	}
	return sort.byPlaceSQL(values)
}

// sorter builds the statement of a sorted read.
type sorter struct {
	snapshot *Snapshot
	queries  []Query

	// keys are the sort keys of the first query. Those of the others differ only in their SQL.
	keys []sortKey

	// columns has what Postgres sorts for each query: the keys, and then what they carry.
	columns [][]string
}

func (s *Snapshot) newSorter(queries []Query) *sorter {
	keys := [][]sortKey{s.orderKeys(queries[0])}
	if len(queries) > 1 {
		keys = s.mergeKeys(queries)
	}
	columns := make([][]string, len(queries))
	for i := range queries {
		for _, key := range keys[i] {
			columns[i] = append(columns[i], key.sql)
		}
	}
	return &sorter{snapshot: s, queries: queries, keys: keys[0], columns: columns}
}

// sortedColumn returns the name of the column of the sorted rows that has an index.
func sortedColumn(i int) string { return "k.c" + strconv.Itoa(i) }

// carry adds a column to the sorted rows, unless they have it, and returns its name. of returns its
// SQL for the query with an index.
func (s *sorter) carry(of func(query int) string) string {
	if i := slices.Index(s.columns[0], of(0)); i >= 0 && len(s.queries) == 1 {
		return sortedColumn(i)
	}
	for query := range s.queries {
		s.columns[query] = append(s.columns[query], of(query))
	}
	return sortedColumn(len(s.columns[0]) - 1)
}

// selectSQL returns a statement for the sorted rows k. join may add a table to them.
func (s *sorter) selectSQL(results, join string) string {
	var names []string
	for i := range s.columns[0] {
		names = append(names, "c"+strconv.Itoa(i))
	}
	ordinal := func(i int) string { return strconv.Itoa(i + 1) }
	rows := s.snapshot.scanSQL(s.queries, s.columns) + orderBy(s.keys, ordinal)
	return fmt.Sprintf("select %s from (%s) as k(%s)%s%s",
		results, rows, strings.Join(names, ", "), join, orderBy(s.keys, sortedColumn))
}

// wholeRowsSQL returns a statement that sorts the results of the queries together with their keys.
func (s *sorter) wholeRowsSQL(results [][]string) string {
	var names []string
	for i := range results[0] {
		names = append(names, s.carry(func(query int) string { return results[query][i] }))
	}
	return s.selectSQL(strings.Join(names, ", "), "")
}

// byPlaceSQL returns a statement that fetches each row after the sort.
func (s *sorter) byPlaceSQL(values bool) string {
	last := len(s.keys) - 1
	atPlace := "t.ctid = " + sortedColumn(last) + " and t.tableoid = " + sortedColumn(last-1)
	carried := map[partitionKey]string{}
	fetching := slices.Clone(s.queries)
	for i := range fetching {
		fetching[i].ranges = ""
	}
	var lookups []string
	for i, results := range s.snapshot.results(fetching, values) {
		q := fetching[i]
		where := atPlace
		for _, key := range q.partitionKeys {
			if carried[key] == "" {
				carried[key] = s.carryPartitionKey(key, q)
			}
			where += fmt.Sprintf(" and (%s operator(pg_catalog.=) %s or %[1]s is null)", column(key.name), carried[key])
		}
		// OFFSET keeps the planner from making a join of another kind.
		lookups = append(lookups, fmt.Sprintf("(select %s from %s where %s offset 0)", strings.Join(results, ", "), q.relation(q.only), where))
	}
	return s.selectSQL("r.*", " left join lateral "+chooseSQL(lookups, 0, sortedColumn(last-2))+" as r on true")
}

// carryPartitionKey is carry for a key of the table of owner. It is NULL for tables without that key.
func (s *sorter) carryPartitionKey(key partitionKey, owner Query) string {
	return s.carry(func(query int) string {
		if slices.Contains(s.queries[query].partitionKeys, key) {
			return column(key.name)
		}
		return "(null::" + tableName(owner.Table) + ")." + pg.QuoteIdentifier(key.name)
	})
}

// chooseSQL returns a subquery that runs one of several. They are numbered from first on, and number
// is the column that chooses. It is a binary search, because there may be thousands of tables.
func chooseSQL(subqueries []string, first int, number string) string {
	half := len(subqueries) / 2
	if half == 0 {
		return subqueries[0]
	}
	middle := first + half
	return union([]string{
		fmt.Sprintf("select * from %s as lower where %s < %d", chooseSQL(subqueries[:half], first, number), number, middle),
		fmt.Sprintf("select * from %s as upper where %s >= %d", chooseSQL(subqueries[half:], middle, number), number, middle),
	})
}

// partitionKey is a column by which a table, or one of its partitions, is divided. Without its value,
// Postgres would look for a ctid in each partition. A role may read the table but not its partitions,
// so these cannot be named instead.
type partitionKey struct {
	name               string
	typeOID, collation uint32
}

// maxPartitionKeys limits the different keys among the tables of a read. Each row carries them all.
const maxPartitionKeys = 8

// maxPartitions limits the partitions of a table that is fetched by place. For each row, Postgres
// resets the scans of all partitions, which at this number costs as much as sorting the whole row.
const maxPartitions = 100

// fetchesByPlace reports whether a read is sorted, and Postgres can go straight to the partition of each row.
func fetchesByPlace(queries []Query) bool {
	if queries[0].sorting != sorted {
		return false
	}
	keys := map[partitionKey]bool{}
	for _, q := range queries {
		if q.hidesPartition {
			return false
		}
		for _, key := range q.partitionKeys {
			keys[key] = true
		}
	}
	return len(keys) <= maxPartitionKeys
}

// findPartitionKeys sets q.partitionKeys and q.hidesPartition. A key counts only if it is one column
// that the = of pg_catalog compares as the partitioning does. An expression may run a user's function.
func (s *Snapshot) findPartitionKeys(ctx context.Context, q *Query) error {
	rows, _ := s.conn.Query(ctx, `/* walferry:partition keys */ select distinct
			coalesce(attname::text, ''), coalesce(atttypid, 0), coalesce(attcollation, 0),
			(partnatts = 1 and typtype <> 'd' and partcollation[0] = attcollation and opcnamespace = 'pg_catalog'::regnamespace) is true,
			cardinality(tree) - 1
		from (select `+Tree("to_regclass($1)")+` as tree offset 0) as t
			join pg_catalog.pg_partitioned_table on partrelid = any(tree)
			join pg_catalog.pg_opclass o on o.oid = partclass[0]
			left join pg_catalog.pg_attribute on (attrelid, attnum) = (partrelid, partattrs[0])
			left join pg_catalog.pg_type y on y.oid = atttypid`, tableName(q.Table)) // ForEachRow returns the error
	var key partitionKey
	var isPlain bool
	var partitions int
	_, err := pgx.ForEachRow(rows, []any{&key.name, &key.typeOID, &key.collation, &isPlain, &partitions}, func() error {
		if isPlain && slices.Contains(q.columns, key.name) && partitions <= maxPartitions {
			q.partitionKeys = append(q.partitionKeys, key)
		} else {
			q.hidesPartition = true
		}
		return nil
	})
	return err
}
