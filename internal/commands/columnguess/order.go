package columnguess

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
)

// InsertOrder returns the column that Postgres fills with a rising value at each INSERT, or one without a name.
func (cs Columns) InsertOrder() Column {
	return cmp.Or(cs.Get(config.OwnOrder), cs.Where(func(c Column) bool { return c.Counted }).First())
}

// CreationTime returns the column that seems to say when a row was written, as a timestamp or a number, or one without a name.
func (cs Columns) CreationTime() Column {
	names := timeNames("created creation create inserted occurred") + " " + CreationNames
	return cs.Named(names).Where(func(c Column) bool { return c.IsTime() || c.Kind == "int8" }).First()
}

// IsUpdated reports whether a relay seems to update the rows, by the table's columns or by Postgres' statistics. An updated row has the
// transaction ID and the commit time of the UPDATE, so neither gives its order.
func (t *Table) IsUpdated(ctx context.Context) (bool, error) {
	countsAttempts := slices.ContainsFunc(t.Columns.Holds(), func(h Hold) bool { return h.Reason == Retried })
	if t.Columns.StatusColumn().Name != "" || countsAttempts {
		return true, nil
	}
	updated, err := database.UpdatedTables(ctx, t.conn, t.Name.Schema+"."+t.Name.Name)
	return len(updated) > 0, err
}

// OrderWarning says why a backfill may reorder the events of a key because of updates, or returns "". key and order are the names of those
// columns, or "". Only the rows that meet the condition are considered, or all if it is "".
func (t *Table) OrderWarning(ctx context.Context, key, order, where string) (string, error) {
	keyColumn := t.Columns.Get(key)
	orderColumn := t.Columns.Get(order)
	if keyColumn.Name == "" || orderColumn.Counted {
		return "", nil
	}
	if updated, err := t.IsUpdated(ctx); !updated {
		return "", err
	}
	unordered, counted := t.countUnordered(ctx, keyColumn, orderColumn, where)
	switch {
	case counted && unordered == 0:
		return "", nil
	case orderColumn.Name == "":
		return t.NoOrderWarning(), nil
	case !counted:
		return fmt.Sprintf("the order of the rows of %s could not be checked. If rows of a key have the same %s, %s. %s",
			t.Name, orderColumn.SQL, updateReorders, drainRelay), nil
	}
	return fmt.Sprintf("the order of %s of %s is not known, because %s is NULL or repeats within their key: %s. %s",
		Rows(unordered), t.Name, orderColumn.SQL, updateReorders, drainRelay), nil
}

const (
	updateReorders = "a backfill may publish an updated row after later events of its key"
	drainRelay     = "To avoid that, let the relay send the rows that it has retried before you stop it"
)

// NoOrderWarning is the OrderWarning for an updated table without an order column.
func (t *Table) NoOrderWarning() string {
	next := drainRelay + ", or name a column whose values rise in outbox.order_column"
	if c := cmp.Or(t.Columns.InsertOrder(), t.Columns.CreationTime()); c.Name != "" {
		next = "To avoid that, first set outbox.order_column: " + c.Name
	}
	return fmt.Sprintf("the order of the rows of %s is not known: %s. %s", t.Name, updateReorders, next)
}

// countUnordered counts the rows whose place among the other rows of their key the order column does not give. That column may have no name.
func (t *Table) countUnordered(ctx context.Context, key, order Column, where string) (n int64, ok bool) {
	rows, ok := t.query(ctx, fmt.Sprintf(`select count(*) from (
			select place, count(*) over (partition by key) as of_key, count(*) over (partition by key, place) as of_place
			from (select %s::text as key, %s as place%s) as chosen where key is not null) as counted
		where of_place > 1 or (place is null and of_key > 1)`, key.SQL, cmp.Or(order.SQL, "null::int"), t.from(where)))
	if !ok {
		return 0, false
	}
	return number(rows[0][0]), true
}
