package poll

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery/deletion"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Table is a polled table.
//
// This file has the fragments of SQL about it. Unless a comment says otherwise,
// they refer to the table by the alias t. table_inspect.go reads its catalog,
// and table_read.go its rows.
type Table struct {
	Query    table.Query // for all of its rows
	Progress config.ProgressOptions
	External bool // see config.Outbox
	Catalog       // Database.Inspect fills it in

	guard  deletion.Guard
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

// exists returns an SQL expression that is true if a row meets a condition.
func (t *Table) exists(condition string) string {
	return "exists (select from " + t.from() + " where " + condition + ")"
}

// keepsName returns an SQL expression that is true unless the name is now that
// of another table.
func (t *Table) keepsName() string {
	return fmt.Sprintf("%s::regclass::oid = %d::oid", literal(t.SQLName()), t.OID)
}

func (t *Table) deletes() bool { return t.Progress.By == config.ByDelete }

// order returns the name of the column that sorts the rows.
func (t *Table) order() string {
	if t.sortsByOwnOrder() {
		return config.OwnOrder
	}
	return t.configuredOrder()
}

// configuredOrder is order as far as the configuration tells it.
func (t *Table) configuredOrder() string {
	return cmp.Or(t.Query.OrderColumn, t.Query.Table.Columns[decode.RoleID].Name)
}

func (t *Table) id() string { return t.Query.Table.Columns[decode.RoleID].Name }

// idHash returns an SQL expression for a hash of a row's id.
func (t *Table) idHash() string {
	return "pg_catalog.hashtextextended(pg_catalog.format('%s', " + column(t.id()) + "), 0)"
}

// tree returns an item for a FROM clause. Its column relid lists the table and
// its partitions.
func (t *Table) tree() string {
	return fmt.Sprintf("(select %d::oid as relid union select relid::oid from pg_catalog.pg_partition_tree(%[1]d::oid)) tree", t.OID)
}

func column(name string) string { return "t." + pg.QuoteIdentifier(name) }

// equals returns the operator that compares a column with a value.
func (t *Table) equals(name string) string { return searchpath.Equals(t.Columns[name].Kind) }

// unmarked returns the condition for rows that are not sent yet, if sent rows
// are marked or deleted. It has the form that people give their partial
// indexes, so that Postgres uses these.
func (t *Table) unmarked(alias string) string {
	p := &t.Progress
	name := alias + pg.QuoteIdentifier(p.Column)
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
	equals := " = "
	if isQuery := alias != ""; isQuery {
		equals = t.equals(p.Column)
	}
	var either []string
	for _, value := range p.Pending {
		either = append(either, name+equals+literal(value))
	}
	if p.NullIsPending {
		either = append(either, name+" IS NULL")
	}
	return "(" + strings.Join(either, " OR ") + ")"
}

// existsSQL returns a query that finds a row only if it has not changed since
// it was read.
func (t *Table) existsSQL(id rowID) string {
	place := fmt.Sprintf("%s = %d", column(t.order()), id.place)
	if t.Progress.Marks() {
		place = "t.ctid = " + literal(id.ctid())
	}
	return fmt.Sprintf("select from %s where %s and t.xmin = '%d'", t.from(), place, id.xmin)
}

// identity names the table by its cluster and its OID, which survive a rename.
func (t *Table) identity() string { return fmt.Sprintf("%s/%d", t.SystemID, t.OID) }

// way returns the settings that decide which rows count as delivered. They are
// stored, so that a change is noticed.
func (t *Table) way() *Way {
	p := &t.Progress
	return &Way{p.By, p.Column, t.Columns[p.Column].Number, append([]string(nil), p.Pending...), p.NullIsPending, p.Sent, t.configuredOrder(), p.Where}
}

// is reports whether p is about this table, under whatever name.
func (t *Table) is(p Place) bool { return p.OID == t.OID && p.SystemID == t.SystemID }

func (t *Table) partitioned() bool { return t.Kind != "r" }

// partsSQL returns an SQL expression for the Parts that the transaction's
// snapshot sees. Call Describe first.
func (t *Table) partsSQL() string {
	if !t.partitioned() {
		return partsSQL(fmt.Sprintf("array[%d::oid]", t.OID))
	}
	return partsSQL(table.Tree(fmt.Sprint(t.OID)))
}

// xid returns the column of a table whose progress is kept by snapshot, for the
// alias t.
func (t *Table) xid() xidColumn { return xidColumn(column(t.Progress.Column)) }

// where returns progress.where as one SQL expression, or "true". The
// transaction must have run localZone. A line break follows the user's text,
// which may end with a comment.
func (t *Table) where() string {
	if t.Progress.Where == "" {
		return "true"
	}
	return "(" + t.Progress.Where + "\n)"
}

// heldBack returns the condition for rows that would be pending without
// progress.where.
func (t *Table) heldBack() string { return t.unmarked("t.") + " and " + t.where() + " is not true" }

// At returns the table's rows when polling has come as far as p.
func (t *Table) At(p Place) Rows { return Rows{t, p} }

// DDL returns the statements for the table.
func (t *Table) DDL() DDL { return DDL{t} }

// questionSQL returns the query of an idle poller. It selects the present
// snapshot, and whether any row is pending.
//
// With progress by snapshot, it looks only at the transactions that have ended
// since an earlier snapshot. So the rows of a long transaction are not read
// again and again. xmax and running are SQL for the limits of that snapshot.
func (t *Table) questionSQL(xmax, running string) string {
	const now = "pg_current_snapshot()"
	const begin = "/* walferry:question */ select " + now + ", "
	if t.Progress.Marks() {
		return begin + t.exists(t.unmarked("t."))
	}
	later := fmt.Sprintf("%s >= %s and %[1]s < pg_snapshot_xmax(%[3]s)", t.xid(), xmax, now)
	anyRow := t.exists(later) + " or " + t.exists(t.xid().endedBy(running, now))
	intact := t.keepsName() + " and " + table.Intact(t.OID, t.partitioned())
	return begin + anyRow + ", " + intact + ", " + t.partsSQL()
}

// pendingAfterMove is Rows.Pending for a table that was moved or restored since
// p was stored.
//
// A row that was written since then may have any transaction ID, but its order
// column is above those of all delivered rows. A new table may have begun its
// sequence again, but then the row has the transaction ID of its writer.
func (t *Table) pendingAfterMove(p Place) string {
	if p.OID != t.OID { // its partitions have other OIDs too
		p.Parts, p.NextParts, p.Detached = nil, nil, nil
	}
	inNewTable := strconv.FormatBool(p.OID != t.OID)
	if p.SystemID == t.SystemID { // the former table may be a partition now
		inNewTable += fmt.Sprintf(" and t.tableoid <> %d::oid", p.OID)
	}
	return fmt.Sprintf("(%s or %s > %d or %s and %s::xid = t.xmin)", t.At(p).Pending(), column(t.order()), p.High, inNewTable, column(t.Progress.Column))
}
