package audit

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/table"
)

// scanner computes totals from the rows of a table. In its SQL, the table has the alias t.
type scanner struct {
	*Table
	catalog catalog
	conn    *pgx.Conn
	connect table.Connect
	paced   bool // if there is an index, it reads in short snapshots, and rests between them
	rests   *wait.Rests
	limit   int // of the periods in a result
}

func (s *scanner) column(i int) string { return "t." + pg.QuoteIdentifier(s.Columns[i].Name) }

func (s *scanner) from() string {
	if s.catalog.Partitioned {
		return " from " + s.relation().String() + " as t"
	}
	return " from only " + s.relation().String() + " as t"
}

// begin returns the statements that precede a read. They are sent with it as one message, which makes one transaction.
func (s *scanner) begin() string {
	settings := map[string]string{"row_security": "off", "jit": "off", "lock_timeout": "10s", "max_parallel_workers_per_gather": "0"}
	if s.paced { // without statistics, Postgres might sort all remaining rows in each step
		maps.Copy(settings, map[string]string{"enable_seqscan": "off", "enable_bitmapscan": "off", "enable_sort": "off", "lock_timeout": "1s"})
	}
	return "set transaction isolation level repeatable read, read only;" + searchpath.OfRole(s.conn) + pg.LocalSettings(settings) + table.Lock(s.relation())
}

// within returns an SQL condition that selects the rows of a Span, and none without a time.
func (s *scanner) within(ages Span) string {
	age := s.column(s.age)
	condition := age + " is not null"
	if !s.hasTimeColumn() {
		condition = "get_byte(pg_catalog.uuid_send(" + age + "), 6) >> 4 = 7"
		if s.catalog.OID == 0 || s.ageColumn(&s.catalog).Output != "uuid_out" {
			condition = age + "::text like '________-____-7___-____-____________'"
			age = "lower(" + age + `::text) collate "C"`
		}
	}
	if ages.From > 0 {
		condition += " and " + age + " >= " + s.bound(ages.From)
	}
	if ages.To <= lastMinute {
		condition += " and " + age + " < " + s.bound(ages.To)
	}
	return condition
}

// bound returns the lowest age of a minute, in SQL.
func (s *scanner) bound(at Minute) string {
	if s.hasTimeColumn() {
		return "timestamptz '" + at.Time().Format(time.RFC3339) + "'"
	}
	ms := at.Time().UnixMilli()
	return fmt.Sprintf("'%08x-%04x-0000-0000-000000000000'", ms>>16, ms&0xffff)
}

// hasRanges reports whether an index finds the rows of a Span. One on an id of type text does not.
func (s *scanner) hasRanges() bool {
	return s.catalog.Index != NoIndex && (s.hasTimeColumn() || s.ageColumn(&s.catalog).Output == "uuid_out")
}

// scan adds the rows of a Span to sums. delivered is that of Counts, or "".
func (s *scanner) scan(ctx context.Context, ages Span, delivered string, sums *periods, onRow func()) error {
	where := "true"
	if ages.From != undated {
		where = s.within(ages)
	}
	begin := s.begin()
	if ages.From != undated && s.hasRanges() { // the statistics may be missing, or from before the last prune
		begin += "set local enable_seqscan = off;"
	}
	read := func(part string) error {
		_, err := s.sum(ctx, begin+"/* walferry:audit */ select "+s.selected(delivered)+s.from()+" where "+where+" and "+part, sums, onRow)
		return err
	}
	if !s.paced {
		return pgx.BeginTxFunc(ctx, s.conn, pgx.TxOptions{BeginQuery: "begin isolation level repeatable read;" + searchpath.Fixed}, func(pgx.Tx) error {
			return table.GivingWay(ctx, s.conn, s.connect, func() error { return read("true") })
		})
	}
	if s.catalog.Order == NoIndex {
		return read("true")
	}
	if ages.From == undated {
		if err := read(s.column(s.age) + " is null"); err != nil {
			return err
		}
	}
	return s.inSteps(ctx, where, read)
}

// inSteps calls read with one condition after another. Together they select each row that has an age once.
func (s *scanner) inSteps(ctx context.Context, where string, read func(condition string) error) error {
	age := s.column(s.age)
	steps := pace{rows: leastStep}
	firstXID := table.SnapshotXmax // of the transactions that write during the scan; the first step finds its value
	for rest := age + " is not null"; ; {
		began := time.Now()
		end := fmt.Sprintf("select %s as age%s where %s and %s %s offset %d limit 1", age, s.from(), where, rest, s.catalog.Order.Ascending(), steps.rows)
		recent := fmt.Sprintf("select %s >= %s%s where %s = step.age limit 1", table.FullXID("t.xmin", table.SnapshotXmax), firstXID, s.from(), age)
		sql := fmt.Sprintf("select age, (%s) as recent, %s as first_xid from (%s) step", recent, firstXID, end)
		results, err := s.conn.PgConn().Exec(ctx, s.begin()+sql).ReadAll()
		if err != nil {
			return err
		}
		found := results[len(results)-1].Rows
		if len(found) == 0 {
			return read(rest)
		}
		last := pg.QuoteLiteral(string(found[0][0]))
		isRecent := string(found[0][1]) == "t"
		if err := read(rest + " and " + age + " <= " + last); err != nil {
			return err
		}
		rest = age + " > " + last
		firstXID = string(found[0][2])
		s.rests.Rest(ctx, steps.after(time.Since(began), isRecent))
	}
}

// deliveredField names the first column of a result that sum reads.
const deliveredField = "walferry_delivered"

// selected returns the result columns that sum needs. A column that may be long takes two: one for a short value, and
// one for the beginning of a long one. Postgres would need more time to cut every value than to send it.
func (s *scanner) selected(delivered string) string {
	list := []string{"(" + cmp.Or(delivered, "true") + ") is true as " + deliveredField}
	for n, i := range s.readColumns() {
		if !s.catalog.Columns[n].Long {
			list = append(list, s.column(i))
			continue
		}
		list = append(list, fmt.Sprintf("case when pg_catalog.pg_column_size(%[1]s) < 8192 then %[1]s end, "+
			"case when pg_catalog.pg_column_size(%[1]s) >= 8192 then left(pg_catalog.format('%%s', %[1]s), %[2]d) end", s.column(i), s.hashed))
	}
	return strings.Join(list, ", ")
}

// sum adds the rows that each visits to sums, and returns their number.
func (s *scanner) sum(ctx context.Context, sql string, sums *periods, onRow func()) (n int64, err error) {
	err = s.each(ctx, sql, func(row period) {
		n++
		onRow()
		sums.addWithin(row, s.limit)
	})
	return n, err
}

// each runs statements, of which one returns the columns of selected. It visits what each of those rows adds to the totals.
func (s *scanner) each(ctx context.Context, sql string, visit func(row period)) error {
	var ev decode.Event
	layout := decode.NewLayout(s.Table.Table, &ev)
	read := s.readColumns()
	ev.Layout = layout
	results := s.conn.PgConn().Exec(ctx, searchpath.WithRole(s.conn, sql))
	for results.NextResult() {
		rows := results.ResultReader()
		fields := rows.FieldDescriptions()
		wanted := len(fields) > 0 && fields[0].Name == deliveredField
		for wanted && rows.NextRow() {
			values := rows.Values()
			s.load(layout, read, values[1:])
			p := s.Row(&ev).period()
			if string(values[0]) != "t" {
				p.sum = sum{}
				p.flags = undelivered
			}
			visit(p)
		}
		_, _ = rows.Close() // results.Close returns the error
	}
	return results.Close()
}

func (s *scanner) load(layout *decode.Layout, read []int, values [][]byte) {
	for n, i := range read {
		value := values[0]
		if s.catalog.Columns[n].Long {
			values = values[1:]
			if value == nil {
				value = values[0]
			}
		}
		layout.Set(i, value)
		values = values[1:]
	}
}
