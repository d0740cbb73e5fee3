package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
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
}

// ReadAll is Read for several tables, whose rows it sorts into one order: see mergeSQL. Query.Broken is not used. If a
// row cannot become an event, visit gets the reason with it.
func (s *Snapshot) ReadAll(ctx context.Context, queries []Query, visit func(row *Row, broken *RowError) error) error {
	queries, err := s.prepareAll(ctx, queries)
	if err != nil || len(queries) == 0 {
		return err
	}
	r := &reading{Snapshot: s, queries: queries, visit: visit, last: &queries[len(queries)-1]}
	_, err = s.conn.Exec(ctx, "savepoint walferry; declare walferry no scroll cursor for "+s.mergeSQL(r.queries, true))
	done := 0
	for n := fetched; err == nil && n == fetched; done += n {
		n, err = r.run(ctx, fmt.Sprintf("fetch %d from walferry", fetched))
	}
	if r.stopped == nil && replication.CannotSend(err) {
		err = r.readEach(ctx, done)
	}
	if r.stopped == nil && err != nil {
		err = s.failed(ctx, *r.last, err)
	}
	if !s.conn.IsClosed() {
		_, _ = s.conn.Exec(ctx, "close walferry") // fails harmlessly if the transaction is aborted or the cursor was never declared
	}
	return cmp.Or(s.Err(), err)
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
	q.row = &Row{}
	q.number = number
	q.layout = decode.NewLayout(q.Table, &q.row.Event)
	if q.only, err = s.lock(ctx, *q); err != nil {
		return err
	}
	// Order columns can be compared if they have the same kind of type, collation and sequence. The values of two
	// sequences say nothing about each other.
	err = s.conn.QueryRow(ctx, `/* walferry:columns */ select array_agg(attname::text) as columns, coalesce(min(concat_ws(' ',
			case when typcategory = 'N' then 0 else atttypid end, attcollation, case when attidentity <> '' then attrelid end,
			substring(pg_get_expr(adbin, adrelid), 'nextval.*'))) filter (where attname = $2), '') as sorts
		from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid left join pg_catalog.pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
		where attrelid = to_regclass($1) and attnum > 0 and has_column_privilege(attrelid, attnum, 'select')`,
		tableName(q.Table), q.OrderColumn).Scan(&q.columns, &q.sorts)
	if err != nil {
		return err
	}
	results := s.conn.PgConn().Exec(ctx, s.selectSQL(*q, true)+" limit 0")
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
	defer func() { r.abridger.Large = Large{} }()
	results := r.conn.PgConn().Exec(ctx, sql)
	for results.NextResult() {
		for rows := results.ResultReader(); rows.NextRow(); {
			n++
			if err != nil {
				continue // after an error, discard the remaining rows, which the server has already sent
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
	if err == nil && cut != nil {
		r.last.row.noteOmitted(cut.Omitted[firstColumn:])
	}
	return broken, err
}

func (r *reading) show(broken *RowError) error {
	if err := r.Err(); err != nil { // a slow reader may still have many rows in its buffer
		return err
	}
	r.stopped = r.visit(r.last.row, broken)
	return r.stopped
}

// place is the physical location of a row: its tableoid and ctid.
type place struct {
	tableOID uint32
	ctid     string
}

// readEach resumes with one SELECT per row; after is the number of rows already read. This way, a row that Postgres
// cannot send (an encoding error, for example) does not hide the remaining rows.
func (r *reading) readEach(ctx context.Context, after int) error {
	_, err := r.conn.Exec(ctx, fmt.Sprintf(
		"rollback to savepoint walferry; declare walferry no scroll cursor for %s offset %d; savepoint walferry_row", r.mergeSQL(r.queries, false), after))
	for err == nil {
		var results []*pgconn.Result
		results, err = r.conn.PgConn().Exec(ctx, fmt.Sprintf("fetch %d from walferry", fetched)).ReadAll()
		if err != nil || len(results[0].Rows) == 0 {
			break
		}
		for _, values := range results[0].Rows {
			if err := r.readOne(ctx, values); err != nil {
				return err
			}
		}
	}
	return err
}

// readOne reads the row that values give the place of.
func (r *reading) readOne(ctx context.Context, values [][]byte) error {
	if _, err := r.load(values, nil); err != nil {
		return err
	}
	q := *r.last
	q.at = &place{tableOID: q.row.TableOID, ctid: q.row.CTID}
	_, err := r.run(ctx, r.selectSQL(q, true))
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || r.stopped != nil || !replication.CannotSend(err) {
		return err
	}
	if _, err := r.conn.Exec(ctx, "rollback to savepoint walferry_row"); err != nil {
		return err
	}
	return r.show(q.row.Refuse("", "Postgres cannot send it: "+replication.Redact(refused).Error()))
}
