package confignew

import (
	"cmp"
	"context"
	"fmt"
	"regexp"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/poll"
)

// keepsOrder takes the order_column of the deployment that the file continues, so that the file is no edit.
// It reports false if there is none, or if the table lacks its column.
func (f *fitting) keepsOrder() (kept bool) {
	if f.continued == nil || f.continued.recorded == nil {
		return false
	}
	var names []string
	for _, c := range f.table.Columns {
		names = append(names, c.Name)
	}
	f.orderColumn, kept = config.OrderColumnIn(f.continued.recorded.Keys, names)
	return kept
}

// hasKey reports whether the records have a key. Others have no order.
func (f *fitting) hasKey() bool { return f.columns[decode.RoleAggregateID] != "" }

// chooseWALOrder names the column by which a backfill or a repair sorts rows. It takes the creation time only if rows are updated, because
// their transactions are otherwise more exact.
func (f *fitting) chooseWALOrder(ctx context.Context) error {
	f.orderColumn = f.table.Columns.InsertOrder().Name
	if f.orderColumn != "" {
		return nil
	}
	if updated, err := f.table.IsUpdated(ctx); !updated {
		return err
	}
	f.orderColumn = f.table.Columns.CreationTime().Name
	switch {
	case !f.hasKey():
	case f.orderColumn == "":
		f.say("warning", "%s", f.table.NoOrderWarning())
	default:
		f.say("note", "a backfill or a repair sorts rows by %s. now() is the start of the transaction, so one that began earlier sorts first "+
			"even if it commits later. If the table has a version that rises with each event of a key, name that in order_column", f.describeOrder())
	}
	return nil
}

// describeOrder names an order column that no sequence fills, and its risk.
func (f *fitting) describeOrder() string {
	name := cmp.Or(f.orderColumn, f.columns[decode.RoleID])
	return "column " + name + ", which no sequence fills: events of a key keep their order only if its values rise"
}

// now matches the functions that return the start of the transaction, as Postgres prints them.
const now = `(now\(\)|transaction_timestamp\(\)|(CURRENT_TIMESTAMP|LOCALTIMESTAMP)(\(\d\))?|CURRENT_DATE)`

var (
	transactionStart = regexp.MustCompile(`\b` + now)
	// wholeTime matches a default that is one of those or the clock, in any time zone, and not rounded.
	wholeTime = regexp.MustCompile(`^\(*(timezone\('[^']*'::text, )?(` + now + `|clock_timestamp\(\))( AT TIME ZONE '[^']*'::text)?\)*$`)
)

func hasMicroseconds(c column) bool {
	return c.IsTime() && !c.Rounded && wholeTime.MatchString(c.Default)
}

// choosePollOrder names the column by which the rows of a poll are sorted, unless that is the id.
// For a new deployment, it fails if that order is known to be wrong.
func (f *fitting) choosePollOrder(ctx context.Context) error {
	if f.keepsOrder() {
		return nil
	}
	isChecked := f.hasKey() && f.continued == nil
	all := f.table.Columns
	f.orderColumn = all.Where(func(c column) bool { return c.Counted }).First().Name
	if f.orderColumn != "" && isChecked {
		return f.table.CheckCache(ctx, f.orderColumn)
	}
	if f.Progress.Marks() {
		f.orderColumn = cmp.Or(f.orderColumn, all.Get(config.OwnOrder).Name)
	}
	if f.orderColumn != "" {
		return nil
	}
	c := cmp.Or(all.Where(func(c column) bool { return c.Key && c.IsInteger() }).First(), all.Get(f.timeColumn), all.CreationTime())
	f.orderColumn = c.Name
	if !f.hasKey() {
		return nil
	}
	id := all.Get(f.columns[decode.RoleID])
	ids := poll.IDs{Default: id.Default, Sample: f.table.Sample(ctx, id)}
	isStart := transactionStart.MatchString(c.Default)
	isCoarse := c.Name == "" || c.Kind == "date"
	hasOnlyRandomIDs := isCoarse && ids.Random()
	isKnownWrong := isStart || hasOnlyRandomIDs
	switch {
	case hasMicroseconds(c) && !isStart:
		return nil
	case ids.Rise() && (isCoarse || isStart):
		f.orderColumn = ""
		return nil
	case ids.TimeOrdered() && isCoarse:
		f.orderColumn = ""
	case ids.TimeOrdered(): // they may be random within a millisecond, so a time keeps the events of a transaction in better order
	case isChecked && isKnownWrong:
		return f.wrongOrder(c)
	}
	f.say("warning", "rows are published in the order of %s", f.describeOrder())
	return nil
}

// wrongOrder refuses a table whose only time is c. That may have no name.
func (f *fitting) wrongOrder(c column) error {
	const rest = " then run this command again. If a column such as a version rises with each event of a key, " +
		"you can instead write the file by hand, and name that in order_column"
	table := f.table.Name
	cure := database.AddOrderSQL(table)
	if !transactionStart.MatchString(c.Default) {
		return hint.Errorf(cure+rest, "table %s has random ids and no column with an order, so polling would shuffle the events of a key", table)
	}
	if hasMicroseconds(c) {
		cure = fmt.Sprintf("ALTER TABLE %s ALTER COLUMN %s SET DEFAULT %s;", table, c.SQL, transactionStart.ReplaceAllString(c.Default, "clock_timestamp()"))
	}
	return hint.Errorf(cure+rest, "column %s of table %s has the default %s, which is the start of the transaction, "+
		"so polling could publish an event before an earlier one of its key", c.SQL, table, c.Default)
}
