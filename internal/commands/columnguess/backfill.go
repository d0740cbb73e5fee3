package columnguess

import (
	"context"
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// Advice says which rows of a relay's table a backfill should publish.
type Advice struct {
	Text    string
	NotSent string // an SQL condition that at least all unsent rows meet; "" stands for all rows
}

// BackfillAdvice points to the condition of a backfill if a polling relay seems to read the table. Otherwise it returns the zero value. The
// condition has no value that the table does not have.
func (t *Table) BackfillAdvice(ctx context.Context) (Advice, error) {
	c := t.Columns.StatusColumn()
	if c.Name == "" {
		return Advice{}, nil
	}
	u, err := t.unsent(ctx, c)
	if err != nil {
		return Advice{}, err
	}
	text := fmt.Sprintf("if a polling relay notes in column %q of %s.%s what it has sent, stop it, and publish only the other rows", c.Name, t.Name.Schema, t.Name.Name)
	if u.exact {
		for _, h := range t.Columns.Holds() {
			if h.Sure && h.Reason == GivenUp { // a row that is not due yet would be left out forever
				u.condition += " AND " + h.Condition()
				u.qualified += " and " + h.Condition()
			}
		}
		text += quote.Command(", as in `walferry init --backfill --where %s`", u.condition)
	} else {
		text += ", with `walferry init --backfill --where` and a condition on that column. Include each value that is not sent yet, also that of failed rows"
	}
	if values := u.values.String(); values != "" {
		text += ". The column is " + values
	}
	return Advice{Text: text, NotSent: u.qualified}, nil
}

// unsentRows describes the rows that a status does not call sent.
type unsentRows struct {
	condition string // "" if the table does not tell
	qualified string // the condition for walferry's own queries
	exact     bool   // all rows that meet the condition are still to be sent; otherwise some may be cancelled, for example
	values    Tally
}

func exactly(condition string) unsentRows {
	return unsentRows{condition: condition, qualified: condition, exact: true}
}

// unsent excludes the sent value instead of listing the others. The relay may still be running, and give a row a status that none has now.
func (t *Table) unsent(ctx context.Context, c Column) (unsentRows, error) {
	switch {
	case c.IsBool():
		return exactly(c.SQL + " IS NOT TRUE"), nil
	case !c.isLabel():
		return exactly(c.SQL + " IS NULL"), nil
	}
	v, err := t.Values(ctx, c)
	u := unsentRows{values: v.Rows}
	sent := v.Sent()
	if c.isNumericFlag() && v.Default == "0" {
		sent = "1"
	}
	if sent != "" {
		u.condition = c.SQL + " IS DISTINCT FROM " + pg.QuoteLiteral(sent)
		u.qualified = "(" + c.SQL + searchpath.Equals(c.Kind) + pg.QuoteLiteral(sent) + ") is not true"
		u.exact = v.allUnsentExcept(sent)
	}
	return u, err
}

// allUnsentExcept reports whether each other value is known to mean that a row is still to be sent.
func (v Values) allUnsentExcept(sent string) bool {
	hasUnclearValue := slices.ContainsFunc(v.Known, func(value string) bool {
		return value != sent && value != v.Default && !isWord(pendingWords+" "+attemptedWords, Simplified(value))
	})
	hasNull := slices.ContainsFunc(v.Rows.values, func(row tallied) bool { return row.value == nil })
	hasUnclearNull := hasNull && v.Pending() != "" // such rows may be older than the column
	return !hasUnclearValue && !hasUnclearNull && !v.Rows.partial
}
