package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// reading is one call of ReadAll.
type reading struct {
	*Snapshot
	queries []Query
	visit   func(*Row, *RowError) error
	// last is the query of the latest row. An error is reported for its table.
	last *Query
	// stopped is the error that visit has returned, if any. It is passed on as it is, unlike an error of Postgres.
	stopped error
	// received counts the bytes of the rows in the latest answer.
	received int
	// visited stands for the rows that visit has got.
	visited rowSet
	// foundDamage says that an internal error has lasted for a row. Later rows get no pauses, because there may be millions.
	foundDamage bool
}

// rowSet is a checksum of the places of some rows. It does not depend on their order.
type rowSet struct {
	seed      maphash.Seed
	rows, sum uint64
}

func (s *rowSet) add(row *Row) {
	s.rows++
	s.sum += maphash.Comparable(s.seed, [2]uint64{uint64(row.TableOID), row.Tuple})
}

// ReadAll is Read for several tables, whose rows it sorts into one order: see mergeKeys. Query.Broken is not used. If a
// row cannot become an event, visit gets the reason with it.
func (s *Snapshot) ReadAll(ctx context.Context, queries []Query, visit func(row *Row, broken *RowError) error) error {
	queries, err := s.prepareAll(ctx, queries)
	if err != nil || len(queries) == 0 {
		return err
	}
	r := &reading{Snapshot: s, queries: queries, visit: visit, last: &queries[len(queries)-1]}
	r.visited.seed = maphash.MakeSeed()
	_, err = s.conn.Exec(ctx, "savepoint walferry; "+r.declareSQL(true))
	if err == nil {
		err = r.readCursor(ctx)
	}
	if r.stopped == nil && replication.CannotSend(err) {
		err = r.readEach(ctx)
	}
	if r.stopped == nil && err != nil {
		err = s.failed(ctx, *r.last, err)
	}
	if !s.conn.IsClosed() {
		_, _ = s.conn.Exec(ctx, "close walferry") // fails harmlessly if the transaction is aborted or the cursor was never declared
	}
	return cmp.Or(s.Err(), err)
}

// A request has several FETCH statements, so that a distant server costs few round trips.
// Each statement stays small, because Postgres stores its rows before it sends them.
const (
	maxFetches = 32
	// answerBytes is the size up to which answers grow. After a stop, the rest of an answer is still read.
	answerBytes = 4 << 20
)

// readCursor visits all rows of the cursor.
func (r *reading) readCursor(ctx context.Context) error {
	statement := fmt.Sprintf("fetch %d from walferry;", fetched)
	for fetches := 1; ; {
		r.received = 0
		rows, err := r.run(ctx, strings.Repeat(statement, fetches))
		if err != nil || rows < fetches*fetched {
			return err
		}
		fetches = nextFetches(fetches, r.received)
	}
}

// nextFetches returns how many statements a request gets, after one with so many statements has brought so many bytes.
func nextFetches(last, bytes int) int {
	fitting := answerBytes / max(bytes/last, 1)
	return max(min(2*last, fitting, maxFetches), 1)
}

// declareSQL returns the statements that declare the cursor. It has the tables' own columns only if values is true.
func (r *reading) declareSQL(values bool) string {
	sql := searchpath.WithRole(r.conn, "declare walferry no scroll cursor for "+r.readSQL(r.queries, values))
	hasRanges := func(q Query) bool { return q.ranges != "" }
	if slices.ContainsFunc(r.queries, hasRanges) || fetchesByPlace(r.queries) {
		return withTIDScans(sql)
	}
	return sql
}

// prepareAll returns a prepared copy of each query whose table is not skipped.
func (s *Snapshot) prepareAll(ctx context.Context, queries []Query) (prepared []Query, _ error) {
	for _, q := range queries {
		err := s.prepare(ctx, &q, len(prepared))
		if err == nil {
			prepared = append(prepared, q)
		} else if err := s.failed(ctx, q, err); err != nil {
			return nil, err
		}
	}
	return prepared, nil
}

// prepare looks up the columns of q's table. So a missing column or privilege is reported for the right table.
func (s *Snapshot) prepare(ctx context.Context, q *Query, number int) (err error) {
	q.row = &Row{name: q.Table.Schema + "." + q.Table.Name}
	q.number = number
	q.layout = decode.NewLayout(q.Table, &q.row.Event)
	if q.only, err = s.lock(ctx, *q); err != nil {
		return err
	}
	var orderType uint32
	// Order columns can be compared if they have the same kind of type, collation and sequence. The values of two
	// sequences say nothing about each other.
	err = s.conn.QueryRow(ctx, `/* walferry:columns */ select array_agg(attname::text) as columns, coalesce(min(concat_ws(' ',
			case when typcategory = 'N' then 0 else atttypid end, attcollation, case when attidentity <> '' then attrelid end,
			substring(pg_get_expr(adbin, adrelid), 'nextval.*'))) filter (where attname = $2), '') as sorts,
			coalesce(min(coalesce(nullif(typbasetype, 0), atttypid)) filter (where attname = $2), 0) as order_type
		from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid left join pg_catalog.pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
		where attrelid = to_regclass($1) and attnum > 0 and has_column_privilege(attrelid, attnum, 'select')`,
		tableName(q.Table), q.OrderColumn).Scan(&q.columns, &q.sorts, &orderType)
	if err != nil {
		return err
	}
	if q.sorting == ranked {
		if q.rank = s.rankSQL(*q, orderType); q.rank == "" {
			q.sorting = sorted
		}
	}
	if isPartitioned := !q.only; isPartitioned && q.sorting == sorted {
		if err := s.findPartitionKeys(ctx, q); err != nil {
			return err
		}
	}
	// The probe is sorted, so that a wrong order column fails the first read, and not only the one that publishes.
	probe := s.selectSQL(*q) + s.tableOrderSQL(*q) + " limit 0"
	results := s.conn.PgConn().Exec(ctx, searchpath.WithRole(s.conn, probe))
	for results.NextResult() {
		for i, f := range results.ResultReader().FieldDescriptions() {
			if i >= firstColumn && q.selects(i-firstColumn) {
				q.layout.Types[i-firstColumn] = decode.Type{OID: f.DataTypeOID, Modifier: f.TypeModifier}
			}
		}
		_, _ = results.ResultReader().Close() // results.Close returns the error
	}
	return results.Close()
}

// run runs sql, visits each resulting row, and returns the number of rows.
func (r *reading) run(ctx context.Context, sql string) (n int, err error) {
	r.abridger.Large = r.queries[0].Large
	if r.queries[0].sorting == ranked && r.abridger.Row > 0 { // each read must abridge the same rows
		r.abridger.Row += rankDigits
	}
	defer func() { r.abridger.Large = Large{} }()
	results := r.conn.PgConn().Exec(ctx, searchpath.WithRole(r.conn, sql))
	for results.NextResult() {
		for rows := results.ResultReader(); rows.NextRow(); {
			n++
			if err != nil {
				continue // after an error, discard the remaining rows, which the server has already sent
			}
			for _, value := range rows.Values() {
				r.received += len(value)
			}
			var broken *RowError
			if broken, err = r.load(CutOf(rows.Values(), len(rows.FieldDescriptions()))); err == nil {
				err = r.show(broken)
			}
		}
	}
	return n, cmp.Or(err, results.Close())
}

// load makes a result row the latest row. cut is nil if its values are whole.
func (r *reading) load(values [][]byte, cut *Cut) (*RowError, error) {
	i, err := strconv.Atoi(string(values[number]))
	if err != nil {
		return nil, fmt.Errorf("a row without the number of its table: %w", err)
	}
	r.last = &r.queries[i]
	broken, err := r.last.read(values)
	if err == nil {
		r.last.row.rank, err = parseRank(values[rank], r.visited.rows+1)
	}
	if err == nil && cut != nil {
		r.last.row.noteOmitted(cut.Omitted[firstColumn:])
	}
	return broken, err
}

func (r *reading) show(broken *RowError) error {
	if err := r.Err(); err != nil { // a slow reader may still have many rows in its buffer
		return err
	}
	r.visited.add(r.last.row)
	r.stopped = r.visit(r.last.row, broken)
	return r.stopped
}

// place is the physical location of a row: its tableoid and ctid.
type place struct {
	tableOID uint32
	ctid     string
}

// readEach resumes with one SELECT per row, after the rows that were visited. This way, a row that Postgres
// cannot send (an encoding error, for example) does not hide the remaining rows.
func (r *reading) readEach(ctx context.Context) error {
	_, err := r.conn.Exec(ctx, "rollback to savepoint walferry; "+r.declareSQL(false)+"; savepoint walferry_row")
	if err == nil {
		err = r.skipVisited(ctx)
	}
	for err == nil {
		var rows [][][]byte
		rows, err = r.fetch(ctx, fetched)
		if err != nil || len(rows) == 0 {
			break
		}
		for _, values := range rows {
			if err := r.readOne(ctx, values); err != nil {
				return err
			}
		}
	}
	return err
}

// fetch returns the next n rows of the cursor.
func (r *reading) fetch(ctx context.Context, n uint64) ([][][]byte, error) {
	results, err := r.conn.PgConn().Exec(ctx, searchpath.WithRole(r.conn, fmt.Sprintf("fetch %d from walferry", n))).ReadAll()
	if err != nil {
		return nil, err
	}
	const afterSet = 1
	return results[afterSet].Rows, nil
}

// skipVisited moves a new cursor past the rows that were visited. It fails unless the cursor begins with these rows,
// which Postgres does not promise for an unsorted read.
func (r *reading) skipVisited(ctx context.Context) error {
	skipped := rowSet{seed: r.visited.seed}
	for skipped.rows < r.visited.rows {
		rows, err := r.fetch(ctx, min(fetched, r.visited.rows-skipped.rows))
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			break
		}
		for _, values := range rows {
			if _, err := r.load(values, nil); err != nil {
				return err
			}
			skipped.add(r.last.row)
		}
	}
	if skipped != r.visited {
		return hint.Errorf("run the command again", "the order of its rows has changed while they were read")
	}
	return nil
}

// An internal error of Postgres often passes, so a row counts as unreadable only after several.
const (
	internalAttempts = 3
	internalPause    = time.Second
)

// readOne reads the row that values give the place of.
func (r *reading) readOne(ctx context.Context, values [][]byte) error {
	if _, err := r.load(values, nil); err != nil {
		return err
	}
	q := *r.last
	q.ranges = ""
	q.at = &place{tableOID: q.row.TableOID, ctid: q.row.CTID}
	for attempt := 1; ; attempt++ {
		_, err := r.run(ctx, r.selectSQL(q))
		refused, ok := errors.AsType[*pgconn.PgError](err)
		if !ok || r.stopped != nil || !replication.CannotSend(err) {
			return err
		}
		if _, err := r.conn.Exec(ctx, "rollback to savepoint walferry_row"); err != nil {
			return err
		}
		if !match.InternalError(refused) || attempt == internalAttempts {
			r.foundDamage = r.foundDamage || match.InternalError(refused)
			return r.show(q.row.Refuse("", "Postgres cannot send it: "+replication.Redact(refused).Error()))
		}
		if !r.foundDamage {
			wait.For(ctx, internalPause)
		}
	}
}
