package columnguess

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/internal/lib/searchpath"
)

// query returns the result of a SELECT on the table's rows. ok is false if the role may not read all of them, or if that takes too long.
func (t *Table) query(ctx context.Context, sql string) (rows [][][]byte, ok bool) {
	begin, end := "begin isolation level read committed read only;", "rollback"
	if t.conn.PgConn().TxStatus() == 'T' {
		begin, end = "savepoint walferry_shape;", "rollback to walferry_shape; release walferry_shape"
	}
	const settings = "set local row_security = off; set local jit = off; set local statement_timeout = '3s';"
	results, err := t.conn.PgConn().Exec(ctx, "/* walferry:sample */ "+begin+settings+searchpath.OfRole(t.conn)+sql).ReadAll()
	_, _ = t.conn.Exec(ctx, end) // if it fails, so does the next statement
	if err != nil {
		return nil, false
	}
	return results[len(results)-1].Rows, true
}

// from returns a FROM clause for the rows that meet a condition, or for all. It leaves out tables that inherit, as a publication does.
func (t *Table) from(where string) string {
	only := "only "
	if t.partitioned {
		only = ""
	}
	return fmt.Sprintf(" from %s%s as t where (%s\n)", only, t.Name, cmp.Or(where, "true"))
}

// sampled is how many rows are read if not all can be.
const sampled = 1000

// Sample returns values of a column from some rows, without NULL.
func (t *Table) Sample(ctx context.Context, c Column) (values []string) {
	rows, _ := t.query(ctx, fmt.Sprintf("select distinct value from (select t.%s::text as value%s limit %d) as some_rows where octet_length(value) < 10000",
		c.SQL, t.from(""), sampled))
	for _, row := range rows {
		values = append(values, string(row[0]))
	}
	return values
}

// Count returns for each condition how many rows meet both it and where, or nil if that is not known.
func (t *Table) Count(ctx context.Context, where string, conditions ...string) (counts []int64) {
	var selected []string
	for _, condition := range conditions {
		selected = append(selected, "count(*) filter (where "+condition+")")
	}
	if rows, ok := t.query(ctx, "select "+strings.Join(selected, ", ")+t.from(where)); ok {
		for _, n := range rows[0] {
			counts = append(counts, number(n))
		}
	}
	return counts
}

func number(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64) // it is the result of count
	return n
}

// Rows returns a number of rows in words.
func Rows(n int64) string {
	if n == 1 {
		return "1 row"
	}
	return humanize.Comma(n) + " rows"
}

// Tally says how many rows have each value of a column.
type Tally struct {
	values  []tallied // the most frequent first
	partial bool      // only some rows were read
}

type tallied struct {
	value *string // nil for NULL
	rows  int64
}

// listed is how many values a message has.
const listed = 10

// Tally counts the values of a column in the rows that meet a condition. It does not tell one time from another.
func (t *Table) Tally(ctx context.Context, c Column, where string) (tally Tally) {
	value := "t." + c.SQL + "::text"
	if c.IsTime() {
		value = "case when t." + c.SQL + " is not null then 'a time' end"
	}
	read := func(limit string) ([][][]byte, bool) {
		values := fmt.Sprintf("select left(%s, 1000) as value%s limit %s", value, t.from(where), limit)
		return t.query(ctx, "select value, count(*) from ("+values+") as some_rows group by 1 order by 2 desc, 1 limit 100")
	}
	rows, complete := read("all")
	if !complete {
		rows, _ = read(strconv.Itoa(sampled))
	}
	tally.partial = !complete
	for _, row := range rows {
		v := tallied{rows: number(row[1])}
		if row[0] != nil {
			v.value = new(string(row[0]))
		}
		tally.values = append(tally.values, v)
	}
	return tally
}

// Complete reports whether all rows were counted.
func (t Tally) Complete() bool { return !t.partial }

// String lists the most frequent values with their numbers of rows, or returns "" if there are none.
func (t Tally) String() string {
	var parts []string
	for _, v := range t.values[:min(len(t.values), listed)] {
		value := "NULL"
		if v.value != nil {
			value = fmt.Sprintf("%.40q", *v.value)
		}
		parts = append(parts, value+" in "+Rows(v.rows))
	}
	text := strings.Join(parts, ", ")
	if len(t.values) > listed {
		text += ", and other values"
	}
	if t.partial && text != "" {
		text += fmt.Sprintf(" (only %s were read)", Rows(sampled))
	}
	return text
}
