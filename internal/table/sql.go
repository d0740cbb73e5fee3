package table

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// SnapshotXmax is an SQL expression for the current snapshot's xmax, as a bigint. The snapshot sees no transaction with
// this ID or a higher one. The snapshot of a new slot may have an xmin above its xmax, and then sees all transactions
// below xmin (snapbuild.c).
const SnapshotXmax = "greatest(pg_snapshot_xmin(pg_current_snapshot()), pg_snapshot_xmax(pg_current_snapshot()))::text::bigint"

// nextXID is a subquery for a FROM list. Its column x.n is SnapshotXmax.
const nextXID = `(select ` + SnapshotXmax + ` as n) as x`

// FullXID returns an SQL expression that extends a 32-bit xid to a bigint with its epoch. The result is the highest
// number below next that has the same lower 32 bits. IDs below 3 stay unchanged: they mark rows as old as the cluster
// (transam.h). If a row is older than 2^32 transactions, the result is too high, because VACUUM does not change its
// xmin.
func FullXID(xid, next string) string {
	return fmt.Sprintf(`case when %[1]s in ('0', '1', '2') then %[1]s::text::bigint
		else %[2]s - 1 - ((%[2]s - 1 - %[1]s::text::bigint) & 4294967295) end`, xid, next)
}

// RunningXID returns an SQL expression that extends a running transaction's xid to 64 bits. The xid may be before or
// after next, by less than 2^31.
func RunningXID(xid, next string) string {
	return fmt.Sprintf("%[2]s + (%[1]s - (%[2]s & 4294967295) + 6442450944) %% 4294967296 - 2147483648", xid+"::text::bigint", next)
}

// xminSQL has the results of FullXID for t.xmin, but casts no ordinary ID to text. age is signed, and counts from an ID
// that stays the same during a transaction. So only the difference of two ages is used, modulo 2^32: that of ID 3 and
// that of the row differ by xmin - 3.
func (s *Snapshot) xminSQL() string {
	return fmt.Sprintf(`case when t.xmin in ('0', '1', '2') then t.xmin::text::bigint
		else %[1]d - ((%[1]d::bigint - 3 - age('3'::xid) + age(t.xmin)) & 4294967295) end`, s.xmax-1)
}

// TextSQL returns an SQL expression for a value as Postgres prints it, or NULL. A cast to text may give another text.
func TextSQL(value string) string {
	return fmt.Sprintf("case when pg_catalog.num_nulls(%s) = 0 then pg_catalog.format('%%s', %[1]s) end", value)
}

// Order is the sort order in which outbox rows are read.
type Order int

// The sort orders for outbox rows, from the least to the most accurate approximation of commit order.
const (
	ByXID    Order = iota // sort rows by transaction ID (xmin)
	ByCommit              // sort rows by commit timestamp
	ByColumn              // sort rows by the column that Query.OrderColumn names
)

// String describes the sort order to the user, and how closely it matches commit order.
func (o Order) String() string {
	switch o {
	case ByColumn:
		return "by the order column"
	case ByCommit:
		return "by the time of the commit, as the server's clock had it"
	}
	return "by transaction ID, which is the order in which transactions first wrote, not the order of their commits: " +
		"events of one key may change places if their transactions ran at the same time, or wrote them inside and outside of a savepoint"
}

// Order returns how Read sorts the rows of q. Ties are broken by command ID (cmin), then by physical location. A DELETE
// overwrites cmin, even if it is rolled back. ByXID treats each subtransaction as a separate transaction.
func (s *Snapshot) Order(q Query) Order {
	switch {
	case q.OrderColumn != "":
		return ByColumn
	case s.CommitTimes:
		return ByCommit
	}
	return ByXID
}

// selectSQL returns the SELECT statement for the rows of q, in any order. It does not cast the outbox
// columns, so their values have the same text format as in pgoutput.
func (s *Snapshot) selectSQL(q Query) string {
	return "select " + strings.Join(s.selected(q, true), ", ") + s.from(q, q.only)
}

// selected returns the result columns for q. The table's own columns are among them only if values is true.
func (s *Snapshot) selected(q Query, values bool) []string {
	columns := []string{
		strconv.Itoa(q.number), s.xminSQL(), "null::bigint", "t.tableoid", "t.ctid", cmp.Or(q.Class, "null::text"), cmp.Or(q.rank, "null::text"),
	}
	if q.ranges != "" {
		columns[class] = "t.walferry_class"
	}
	if s.CommitTimes {
		columns[committed] = commitMicros
	}
	for i, c := range q.Table.Columns {
		if !q.selects(i) {
			c.Name = ""
		}
		if values {
			columns = append(columns, column(c.Name))
		}
	}
	return columns
}

const (
	commitTime   = "pg_xact_commit_timestamp(t.xmin)"
	commitMicros = "(extract(epoch from " + commitTime + ") * 1000000::numeric)::bigint"
)

// sortKey is one term of an ORDER BY.
type sortKey struct {
	sql        string
	nullsFirst bool
}

// orderKeys returns the keys that sort the rows of one table. The last two are tableoid and ctid.
// The keys are as narrow as possible, because Postgres writes them to disk for a large sort.
func (s *Snapshot) orderKeys(q Query) (keys []sortKey) {
	if q.OrderColumn != "" {
		keys = append(keys, sortKey{sql: column(q.OrderColumn), nullsFirst: q.Inferred})
	}
	command := sortKey{sql: "t.cmin::text::oid"} // oid is the only unsigned type of four bytes that sorts
	if s.CommitTimes {
		// Rows without a commit timestamp were written before track_commit_timestamp was turned on, so they sort first.
		// Rows with the same timestamp sort by cmin before xmin, because command IDs keep counting across
		// subtransactions. Their IDs are close together, so their ages tell the order.
		keys = append(keys,
			sortKey{sql: commitTime, nullsFirst: true},
			sortKey{sql: "case when " + commitTime + " is null then " + s.xminSQL() + " end"},
			command,
			sortKey{sql: "~age(t.xmin)"})
	} else {
		keys = append(keys, sortKey{sql: s.xminSQL()}, command)
	}
	return append(keys, sortKey{sql: "t.tableoid"}, sortKey{sql: "t.ctid"})
}

// orderBy returns an ORDER BY clause. name returns how it refers to the key with an index.
func orderBy(keys []sortKey, name func(int) string) string {
	var terms []string
	for i, key := range keys {
		term := name(i)
		if key.nullsFirst {
			term += " nulls first"
		}
		terms = append(terms, term)
	}
	return " order by " + strings.Join(terms, ", ")
}

// tableOrderSQL returns the ORDER BY clause for the rows of one table.
func (s *Snapshot) tableOrderSQL(q Query) string {
	keys := s.orderKeys(q)
	return orderBy(keys, func(i int) string { return keys[i].sql })
}

func (s *Snapshot) countSQL(q Query, only bool) string { return "select count(*)" + s.from(q, only) }

func (s *Snapshot) from(q Query, only bool) string {
	rows := q.relation(only)
	where := []string{"true"}
	if q.ranges != "" {
		rows = q.rowsInRanges(only)
	} else if q.Where != "" {
		where = append(where, enclosed(q.Where))
	}
	if q.MaxBytes > 0 {
		where = append(where, q.bytesSQL()+" <= "+strconv.Itoa(q.MaxBytes))
	}
	if q.Since > 0 {
		where = append(where, s.xminSQL()+" >= "+strconv.FormatUint(q.Since, 10))
	}
	switch {
	case q.Of != nil && s.CommitTimes:
		where = append(where, fmt.Sprintf("(t.xmin = '%d' or %s = %d)", q.Of.XID, commitMicros, q.Of.Committed.UnixMicro()))
	case q.Of != nil:
		where = append(where, fmt.Sprintf("t.xmin = '%d'", q.Of.XID))
	}
	if q.at != nil {
		where = append(where, fmt.Sprintf("t.tableoid = %d::oid and t.ctid = '%s'", q.at.tableOID, q.at.ctid))
	}
	return " from " + rows + " where " + strings.Join(where, " and ")
}

// column returns the SQL reference to the named column of the table alias t, or NULL if name is empty.
func column(name string) string {
	if name == "" {
		return "null"
	}
	return "t." + pg.QuoteIdentifier(name)
}

func tableName(t decode.Table) string {
	return replication.Table{Schema: t.Schema, Name: t.Name}.String()
}
