package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/replication"
)

// Query selects the rows to read from an outbox table.
type Query struct {
	Table       decode.Table
	Source      int    // identifies the outbox table in the resulting events; copied to decode.Event.Source
	OrderColumn string // the column to sort the rows by, or "" for none
	Since       uint64 // selects only rows whose xmin, extended to 64 bits, is at least this transaction ID; 0 selects all rows
	Where       string // an SQL condition on the rows that Snapshot.CheckWhere has accepted; "" selects all
	MaxBytes    int    // if not 0, selects only rows whose configured columns have at most so many bytes as text
	Class       string // an SQL expression for Row.Class; "" if there is none
	Large       Large  // limits what is read of a row. Of several queries that are read together, the first decides
	// Inferred says that nobody has named OrderColumn. Its NULLs then sort first, as rows that are older than the column, and
	// among several tables it orders only the rows of one key.
	Inferred bool
	// Of, if not nil, restricts the query to the rows written by this transaction.
	Of *Transaction
	// Broken is called for each row that cannot become an event, instead of Read's visit callback. If Broken is nil,
	// Read returns the *RowError.
	Broken func(*RowError) error
	// Match is set if a pattern has found the table. The query then selects no rows once the table is dropped.
	Match Match
	// SkipsUnfit makes the query select no rows of an unfit match. Otherwise it fails, unless that table is empty.
	SkipsUnfit bool

	at      *place // if not nil, restricts the query to the row with this tableoid and ctid
	ranges  string // if not "", restricts the query to the rows in these ranges: see rangesSQL
	sorting sorting

	// Snapshot.prepare sets the following fields.
	row     *Row           // is reused for all rows
	layout  *decode.Layout // stores values in row.Event
	columns []string       // the columns that the table has
	only    bool           // see Snapshot.only
	sorts   string         // the same for tables whose order columns can be compared
	rank    string         // the result of rankSQL, if sorting is ranked
	number  int            // index among the queries of a read

	// partitionKeys tell Postgres in which partition a row is. If hidesPartition is true, no columns
	// can do that cheaply. Both are set only for a sorted read.
	partitionKeys  []partitionKey
	hidesPartition bool
}

// Transaction identifies a transaction that has written rows.
type Transaction struct {
	XID uint32
	// Committed is the commit time by Postgres' clock. If track_commit_timestamp is on, it is used to find the rows
	// written in subtransactions, whose xmin differs from XID.
	Committed time.Time
}

// parseCTID parses a ctid of the form "(block,index)" and packs it into one number.
func parseCTID(text string) (uint64, error) {
	block, n, _ := strings.Cut(strings.Trim(text, "()"), ",")
	b, err := strconv.ParseUint(block, 10, 32)
	i, err2 := strconv.ParseUint(n, 10, 16)
	if err = errors.Join(err, err2); err != nil {
		return 0, fmt.Errorf("a row's ctid: %w", err)
	}
	return b<<16 | i, nil
}

// fetched is the number of rows requested by each FETCH from the cursor.
const fetched = 500

// Read calls visit for each row that q selects, sorted as [Snapshot.Order] describes. It stops at the first error from
// visit. A row that is not a valid event, or that Postgres cannot send, causes a *RowError; see Query.Broken. A missing
// privilege causes a *hint.Error. After any other server error, the Snapshot is unusable. As in a publication, the rows
// of partitions are included, but those of inheritance children are not.
func (s *Snapshot) Read(ctx context.Context, q Query, visit func(*Row) error) error {
	return s.ReadAll(ctx, []Query{q}, func(row *Row, broken *RowError) error {
		switch {
		case broken == nil:
			return visit(row)
		case q.Broken == nil:
			return broken
		}
		return q.Broken(broken)
	})
}

// Indexes of the result columns of the query that selectSQL builds.
const (
	number = iota
	xid
	committed
	tableOID
	ctid
	class
	rank
	firstColumn // index of the first of the outbox table's own columns (Table.Columns)
)

// read fills q.row from the column values of one result row, without copying their bytes. values may end before the
// table's own columns.
func (q *Query) read(values [][]byte) (broken *RowError, err error) {
	x, xidErr := strconv.ParseUint(string(values[xid]), 10, 64)
	oid, oidErr := strconv.ParseUint(string(values[tableOID]), 10, 32)
	place := string(values[ctid])
	tuple, ctidErr := parseCTID(place)
	if err := errors.Join(xidErr, oidErr, ctidErr); err != nil {
		return nil, fmt.Errorf("a row without xmin, tableoid or ctid: %w", err)
	}
	r := q.row
	*r = Row{
		XID: x, TableOID: uint32(oid), CTID: place, Tuple: tuple, Unsent: len(values) == firstColumn, name: r.name,
		Event: decode.Event{XID: uint32(x), Source: q.Source, Layout: q.layout, Headers: r.Event.Headers[:0]},
	}
	if len(values[class]) > 0 {
		r.Class = values[class][0]
	}
	if r.Unsent {
		return nil, nil
	}
	for i := range q.Table.Columns {
		q.layout.Set(i, values[firstColumn+i])
	}
	if values[committed] != nil {
		micros, err := strconv.ParseInt(string(values[committed]), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("a row's commit time: %w", err)
		}
		r.Event.Committed = time.UnixMicro(micros)
	}
	if null := q.layout.Finish(); null >= 0 {
		broken = r.Refuse(q.Table.Columns[null].Name, "is NULL")
		broken.Kind = route.Invalid
	}
	return broken, nil
}

// Count returns how many rows Read would visit.
func (s *Snapshot) Count(ctx context.Context, q Query) (n int64, err error) {
	only, err := s.lock(ctx, q)
	if err == nil {
		err = searchpath.QueryRow(ctx, s.conn, s.countSQL(q, only)).Scan(&n)
	}
	if err != nil {
		return 0, s.failed(ctx, q, err)
	}
	return n, nil
}

// CountUpTo is Count that stops at a limit.
func (s *Snapshot) CountUpTo(ctx context.Context, q Query, limit int) (n int64, err error) {
	only, err := s.lock(ctx, q)
	if err == nil {
		err = searchpath.QueryRow(ctx, s.conn, fmt.Sprintf("select count(*) from (select%s limit %d) found", s.from(q, only), limit)).Scan(&n)
	}
	if err != nil {
		return 0, s.failed(ctx, q, err)
	}
	return n, nil
}

// Updates returns the number of row updates in Postgres' statistics for a table and its partitions, and the SQL that
// resets the counters. Updates matter because the xmin of an updated row no longer identifies the transaction that
// inserted it.
func (s *Snapshot) Updates(ctx context.Context, q Query) (n int64, reset string, err error) {
	if skips, err := s.Skips(ctx, q); skips || err != nil {
		return 0, "", err
	}
	only, err := s.only(ctx, q)
	if err == nil {
		err = s.conn.QueryRow(ctx, `/* walferry:updates */ select coalesce(sum(pg_stat_get_tuples_updated(t.oid)), 0)::bigint
			from (select to_regclass($1)::oid union select relid from pg_partition_tree(to_regclass($1))) as t(oid)`, tableName(q.Table)).Scan(&n)
	}
	if err != nil {
		return 0, "", s.failed(ctx, q, err)
	}
	name := pg.QuoteLiteral(tableName(q.Table))
	if only {
		return n, fmt.Sprintf("SELECT pg_catalog.pg_stat_reset_single_table_counters(%s::regclass)", name), nil
	}
	return n, fmt.Sprintf("SELECT pg_catalog.pg_stat_reset_single_table_counters(relid) FROM pg_catalog.pg_partition_tree(%s)", name), nil
}

// ErrForbidden is the cause of an error if the role may not read all rows of a table.
var ErrForbidden = errors.New("the role may not read the table")

// failed turns an error from reading q's table into one for the user, with a hint on how to fix it if the cause is
// known. It returns nil if the table is only skipped.
func (s *Snapshot) failed(ctx context.Context, q Query, err error) error {
	name := tableName(q.Table)
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case s.Err() != nil:
		return s.Err()
	case errors.Is(err, errSkipped):
		return nil
	case Rewritten(err):
		return RewrittenError(name)
	case ok && pgErr.Code == pgerrcode.InsufficientPrivilege && pgErr.Routine == "check_enable_rls":
		return &hint.Error{
			Err:    ErrForbidden,
			Reason: "row-level security would hide rows of table " + name + " from walferry's role",
			Hint:   fmt.Sprintf("ALTER ROLE %s BYPASSRLS, or use a DSN whose role may see every row", pg.QuoteIdentifier(s.role())),
		}
	case ok && pgErr.Code == pgerrcode.InsufficientPrivilege:
		return &hint.Error{
			Err:    ErrForbidden,
			Reason: "walferry's role may not read table " + name,
			Hint: fmt.Sprintf("GRANT SELECT ON %s TO %s, and USAGE on its schema: only what reads the table itself needs it",
				name, pg.QuoteIdentifier(s.role())),
		}
	case ok && pgErr.Code == pgerrcode.LockNotAvailable:
		_, _ = s.conn.Exec(ctx, "rollback") // end the aborted transaction, so that LockedError can query who holds the lock
		return replication.LockedError(ctx, s.conn, name)
	case ok && pgErr.Code == pgerrcode.UndefinedColumn:
		return &hint.Error{
			Reason: fmt.Sprintf("table %s has not all of the columns that outbox.columns and outbox.order_column name", name),
			Hint:   "correct outbox.columns and outbox.order_column",
		}
	case ok && pgErr.Code == pgerrcode.ConfigurationLimitExceeded:
		return &hint.ContactError{ // a recovery that nobody attends goes on trying
			Err:    pgErr,
			Reason: fmt.Sprintf("read table %s: %v", name, pgErr),
			Hint: fmt.Sprintf("Postgres usually sorts up to 64 bytes for each row (docs/reference/limits.md). If its disk has that room, "+
				"let a superuser run ALTER ROLE %s IN DATABASE %s SET temp_file_limit = 'SIZE', and try again",
				pg.QuoteIdentifier(s.role()), pg.QuoteIdentifier(cmp.Or(s.conn.Config().Database, s.role()))),
		}
	case ok:
		return fmt.Errorf("read table %s: %w", name, replication.Redact(pgErr))
	}
	return fmt.Errorf("read table %s: %w", name, err)
}

func (s *Snapshot) role() string { return s.conn.Config().User }

// Others returns the query for the rows that q.Where leaves out, including those for which it is NULL.
func (q Query) Others() Query {
	q.Where = enclosed(q.Where) + " is not true"
	return q
}

// And returns the query for those rows of q that also meet a condition.
func (q Query) And(condition string) Query {
	if q.Where != "" {
		condition = enclosed(q.Where) + " and " + enclosed(condition)
	}
	q.Where = condition
	return q
}

// within returns the query for those rows of q that are in the ranges.
func (q Query) within(ranges []tupleRange) Query {
	q.ranges = rangesSQL(coarsened(ranges))
	return q
}

// rowsInRanges returns a FROM list in which t has the rows of q.ranges that meet q.Where. t has only the columns that
// q reads, and the value of q.Class as walferry_class.
func (q *Query) rowsInRanges(only bool) string {
	columns := []string{"t.xmin", "t.cmin", "t.tableoid", "t.ctid", cmp.Or(q.Class, "null::text") + " as walferry_class"}
	add := func(name string) {
		if name != "" && !slices.Contains(columns, column(name)) {
			columns = append(columns, column(name))
		}
	}
	add(q.OrderColumn)
	for _, key := range q.partitionKeys {
		add(key.name)
	}
	for i, c := range q.Table.Columns {
		if q.selects(i) {
			add(c.Name)
		}
	}
	// CASE keeps the planner from searching an index for each range, and OFFSET keeps it from making a join.
	return fmt.Sprintf("%s, lateral (select %s from %s where %s and case when %s then true end offset 0) as t",
		q.ranges, strings.Join(columns, ", "), q.relation(only), inRange, enclosed(cmp.Or(q.Where, "true")))
}

// selects reports whether to read the column with index i in q.Table.Columns. An optional column is read if the table
// has it.
func (q *Query) selects(i int) bool {
	return q.Table.Columns.Needed(i) || slices.Contains(q.columns, q.Table.Columns[i].Name)
}

// relation returns q's table for a FROM list, with the alias t.
func (q *Query) relation(only bool) string {
	if only {
		return "only " + tableName(q.Table) + " as t"
	}
	return tableName(q.Table) + " as t"
}

// bytesSQL returns an SQL expression for the size of the values that q reads of a row.
func (q *Query) bytesSQL() string {
	sum := "0::bigint"
	for i, c := range q.Table.Columns {
		if q.selects(i) {
			sum += " + coalesce(octet_length(" + column(c.Name) + "::text), 0)"
		}
	}
	return sum
}
