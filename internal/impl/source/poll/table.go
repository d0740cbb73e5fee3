package poll

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// Table is a polled table.
type Table struct {
	Query    table.Query // for all of its rows
	Progress config.ProgressOptions
	External bool // see config.Outbox
	Catalog       // Database.Inspect fills it in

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

// keepsName returns an SQL expression that is true unless the name is now that of another table.
func (t *Table) keepsName() string {
	return fmt.Sprintf("%s::regclass::oid = %d::oid", literal(t.SQLName()), t.OID)
}

func (t *Table) deletes() bool { return t.Progress.By == config.ByDelete }

// order returns the name of the column that sorts the rows.
func (t *Table) order() string {
	return cmp.Or(t.Query.OrderColumn, t.Query.Table.Columns[decode.RoleID].Name)
}

func (t *Table) id() string { return t.Query.Table.Columns[decode.RoleID].Name }

// idHash is an SQL expression for the row with the alias t.
func (t *Table) idHash() string {
	return "pg_catalog.hashtextextended(pg_catalog.format('%s', " + column(t.id()) + "), 0)"
}

// tree is an item for FROM. Its column relid has the table and its partitions.
func (t *Table) tree() string {
	return fmt.Sprintf("(select %d::oid as relid union select relid::oid from pg_catalog.pg_partition_tree(%[1]d::oid)) tree", t.OID)
}

func column(name string) string { return "t." + replication.QuoteIdentifier(name) }

// equals returns the operator that compares a column with a value.
func (t *Table) equals(name string) string { return searchpath.Equals(t.Columns[name].Kind) }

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

// existsSQL selects a row if that version of it is still the present one.
func (t *Table) existsSQL(id rowID) string {
	place := fmt.Sprintf("%s = %d", column(t.order()), id.place)
	if t.Progress.Marks() {
		place = "t.ctid = " + literal(id.ctid())
	}
	return fmt.Sprintf("select from %s where %s and t.xmin = '%d'", t.from(), place, id.xmin)
}
