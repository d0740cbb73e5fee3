package poll

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Table is a polled table.
type Table struct {
	Query    table.Query // for all of its rows
	Progress config.Progress
	Catalog  // Database.Inspect fills it in

	future bool // a row has a transaction ID that this cluster has not reached
}

// Name returns schema.table, as the configuration has it.
func (t *Table) Name() string { return t.Query.Table.Schema + "." + t.Query.Table.Name }

// SQLName returns the quoted name.
func (t *Table) SQLName() string {
	return replication.Table{Schema: t.Query.Table.Schema, Name: t.Query.Table.Name}.String()
}

// from returns the table with the alias t.
func (t *Table) from() string { return t.SQLName() + " as t" }

func (t *Table) deletes() bool { return t.Progress.By == config.ByDelete }

// order returns the name of the column that sorts the rows.
func (t *Table) order() string {
	return cmp.Or(t.Query.OrderColumn, t.Query.Table.Columns[decode.RoleID].Name)
}

func column(name string) string { return "t." + replication.QuoteIdentifier(name) }

// Pending returns an SQL condition that is true for the rows of alias t that are not delivered at p, and that polling would publish. It may be NULL
// for others. A row whose dead letter is stored counts as delivered. With progress.where, it needs localZone.
func (t *Table) Pending(p Place) string {
	if t.Progress.Where == "" {
		return t.unsent(p)
	}
	return "(" + t.unsent(p) + " and " + t.where() + ")"
}

// unsent is Pending without progress.where.
func (t *Table) unsent(p Place) string {
	if t.Progress.Marks() {
		return t.unmarked("t.")
	}
	pending := t.undone(p)
	if p.Next != "" {
		pending += fmt.Sprintf(" and (%s > %d or not %s or not %s)", column(t.order()), p.After, t.visible(literal(p.Next)), t.inWindowParts(p))
	}
	return "(" + pending + ")"
}

// Delivered is like Pending, for the rows that are delivered. A row with another status is neither.
func (t *Table) Delivered(p Place) string {
	switch t.Progress.By {
	case config.ByStatus:
		return column(t.Progress.Column) + " = " + literal(t.Progress.Sent)
	case config.ByDelete:
		return "false"
	}
	return "not (" + t.unsent(p) + ")"
}

// unmarked is unsent for a table whose rows are marked or deleted. It has the form that people give their partial indexes.
func (t *Table) unmarked(alias string) string {
	p := &t.Progress
	name := alias + replication.QuoteIdentifier(p.Column)
	switch {
	case p.Column == "":
		return "true"
	case p.By == config.ByTimestamp:
		return name + " IS NULL"
	case p.By == config.ByBoolean && t.Columns[p.Column].NotNull:
		return "NOT " + name
	case p.By == config.ByBoolean:
		return name + " IS NOT TRUE"
	}
	var either []string
	for _, value := range p.Pending {
		either = append(either, name+" = "+literal(value))
	}
	if p.NullIsPending {
		either = append(either, name+" IS NULL")
	}
	return "(" + strings.Join(either, " OR ") + ")"
}

// set returns the assignments that mark a row.
func (t *Table) set() string {
	p := &t.Progress
	set := replication.QuoteIdentifier(p.Column) + " = " +
		map[string]string{config.ByStatus: literal(p.Sent), config.ByBoolean: "true", config.ByTimestamp: "now()"}[p.By]
	if p.SentAt != "" {
		set += ", " + replication.QuoteIdentifier(p.SentAt) + " = now()"
	}
	return set
}

// limits splits a snapshot into its xmax and the array of the transactions that were running.
func limits(snapshot string) (xmax, running string) {
	_, rest, _ := strings.Cut(snapshot, ":")
	xmax, running, _ = strings.Cut(rest, ":")
	return literal(xmax) + "::xid8", literal("{"+running+"}") + "::xid8[]"
}

// unseen selects the rows that a snapshot does not see, by the index of their transaction IDs.
func (t *Table) unseen(snapshot string) string {
	if snapshot == "" {
		return "true"
	}
	xmax, running := limits(snapshot)
	return fmt.Sprintf("(%s >= %s or %[1]s = any(%[3]s))", column(t.Progress.Column), xmax, running)
}

// visible selects the rows that a snapshot sees, and uses no index. next is an SQL expression.
func (t *Table) visible(next string) string {
	return fmt.Sprintf("pg_visible_in_snapshot(%s, %s)", column(t.Progress.Column), next)
}

// window selects the rows that next sees and done does not, by the index. It does not touch the rows of a transaction that is still running.
func (t *Table) window(done, next string) string {
	if done == "" {
		return t.visible(next)
	}
	xmax, running := limits(done)
	return fmt.Sprintf("(%[1]s >= %[2]s and %[1]s < pg_snapshot_xmax(%[3]s) or %[4]s) and %[5]s", column(t.Progress.Column), xmax, next, t.endedBy(running, next), t.visible(next))
}

// endedBy selects the rows of those transactions in an array that a snapshot sees, by the index. Both are SQL expressions.
func (t *Table) endedBy(running, snapshot string) string {
	return fmt.Sprintf("%s = any(array(select x from unnest(%s) x where pg_visible_in_snapshot(x, %s)))", column(t.Progress.Column), running, snapshot)
}

// existsSQL selects a row if that version of it is still the present one.
func (t *Table) existsSQL(id rowID) string {
	place := fmt.Sprintf("%s = %d", column(t.order()), id.place)
	if t.Progress.Marks() {
		place = "t.ctid = " + literal(id.ctid())
	}
	return fmt.Sprintf("select from %s where %s and t.xmin = '%d'", t.from(), place, id.xmin)
}
