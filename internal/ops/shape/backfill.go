package shape

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/replication"
)

// BackfillAdvice points to the condition of a backfill if a polling relay seems to read the table. Otherwise it returns "". The condition
// has no value that the table does not have.
func (t *Table) BackfillAdvice(ctx context.Context) (string, error) {
	c := t.Columns.StatusColumn()
	if c.Name == "" {
		return "", nil
	}
	condition, rows, err := t.unsent(ctx, c)
	if err != nil {
		return "", err
	}
	advice := fmt.Sprintf("if a polling relay notes in column %q of %s.%s what it has sent, publish only the other rows", c.Name, t.Name.Schema, t.Name.Name)
	if condition == "" {
		advice += ", with `walferry init --backfill --where` and a condition on that column"
	} else {
		for _, h := range t.Columns.Holds() {
			if h.Sure && h.Reason == GivenUp { // a row that is not due yet would be left out forever
				condition += " AND " + h.Condition()
			}
		}
		advice += quote.Command(", as in `walferry init --backfill --where %s`", condition)
	}
	if values := rows.String(); values != "" {
		advice += ". Include each value that is not sent yet: it is " + values
	}
	return advice, nil
}

// unsent returns an SQL condition for the rows that a status does not call sent, or "" if the table does not tell.
func (t *Table) unsent(ctx context.Context, c Column) (condition string, rows Tally, err error) {
	switch {
	case c.IsBool():
		return c.SQL + " IS NOT TRUE", rows, nil
	case !c.isLabel():
		return c.SQL + " IS NULL", rows, nil
	}
	v, err := t.Values(ctx, c)
	switch {
	case v.Pending() != "":
		condition = c.SQL + " = " + replication.QuoteLiteral(v.Pending())
	case v.Sent() != "":
		condition = c.SQL + " IS DISTINCT FROM " + replication.QuoteLiteral(v.Sent())
	}
	return condition, v.Rows, err
}
