package decode

import (
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/event"
)

// Table is one configured outbox table.
type Table struct {
	Schema, Name string // each may be a pattern for Match
	Columns      Columns
}

// Matches reports whether t stands for the table with that name.
func (t Table) Matches(schema, name string) bool {
	return Match(t.Schema, schema) && Match(t.Name, name)
}

// relation describes a table, as announced by a pgoutput Relation message. If the table's definition changes, Postgres sends a new
// Relation message before the next row.
type relation struct {
	source  int      // index of the outbox table in Config.Tables; -1: it is not an outbox table
	columns []int    // for each column its index in Table.Columns, or -1
	names   []string // column names, in tuple order
	missing string   // name of a required column that the table lacks; see lacksColumn
	types   []Type   // column types, in tuple order
	layout  *Layout
	values  []*[]byte // for each column, where its decoded value is stored

	until   event.LSN // rows that commit before it can do without the missing column, says Config.History
	watched *Relation // not nil if it is no outbox table, and Config.Guard wants to know of its rows

	former *formerPayload // may be nil
}

// otherTable is the relation shared by all tables that are not outbox tables. This saves memory, as FOR ALL TABLES may publish any number of them.
var otherTable = &relation{source: -1}

func (d *Decoder) readRelation(r *reader) error {
	oid := r.uint32()
	schema, name := r.cstring(), r.cstring()
	if len(schema) == 0 {
		schema = []byte("pg_catalog") // Postgres sends "" for pg_catalog (proto.c, logicalrep_write_namespace)
	}
	r.uint8() // replica identity, which inserts do not depend on
	var names []string
	var types []Type
	for n := r.uint16(); n > 0 && !r.short; n-- {
		r.uint8() // skip the flag that says whether the column is part of the key
		column, t := string(r.cstring()), Type{r.uint32(), int32(r.uint32())}
		if base, ok := d.domains[t.OID]; ok {
			t.OID = base
		}
		names, types = append(names, column), append(types, t)
	}
	d.describe(oid, string(schema), string(name), names, types)
	return r.end()
}

// describe notes the names and types of a table's columns.
func (d *Decoder) describe(oid uint32, schema, name string, names []string, types []Type) {
	described := Relation{oid, schema, name, names}
	source, table := d.source(described)
	d.relations[oid] = otherTable
	if d.cfg.Guard != nil && d.cfg.Guard.Watches(described, source >= 0) && source < 0 {
		d.relations[oid] = &relation{source: -1, watched: &described}
	}
	if source < 0 {
		return
	}
	rel := &relation{source: source, names: names, types: types, layout: NewLayout(table, &d.change.Event)}
	rel.layout.OID = oid
	for n, column := range names {
		rel.columns, rel.values = append(rel.columns, -1), append(rel.values, &d.unmapped)
		if i := table.Columns.Index(column); i >= 0 {
			rel.bind(n, i)
		}
	}
	for i, c := range table.Columns {
		if table.Columns.Needed(i) && !slices.Contains(names, c.Name) {
			d.replace(rel, table, described, i)
		}
	}
	d.watchFormerPayload(rel, table, described)
	d.relations[oid] = rel
}

// bind makes column n of the tuple the value of the configured column i.
func (rel *relation) bind(n, i int) {
	l := rel.layout
	l.written = append(l.written, i)
	if first := rel.columns[n]; first >= 0 {
		l.repeats = slices.Insert(l.repeats, 0, [2]int{i, first})
		return
	}
	rel.columns[n], rel.values[n], l.Types[i] = i, l.fields[i], rel.types[n]
}

// replace finds out what stands for the configured column i, which the table lacked when its rows were written.
func (d *Decoder) replace(rel *relation, t Table, described Relation, i int) {
	name, was, until := t.Columns[i].Name, "", event.LSN(0)
	if d.cfg.History != nil {
		was, until = d.cfg.History.Column(t, described, name)
	}
	if n := slices.Index(rel.names, was); n >= 0 && until != 0 && t.Columns.Index(name) == i {
		rel.bind(n, i)
	}
	essential := !d.saved || i < StandardRoles && i != RoleType
	if essential && (rel.missing == "" || until <= rel.until) {
		rel.missing, rel.until = name, until
	}
}

// lacksColumn reports whether the open transaction's rows of rel cannot be decoded.
func (d *Decoder) lacksColumn(rel *relation) bool {
	return rel.missing != "" && d.txn.Next.CommitLSN >= rel.until
}

// readType remembers domains over bytea, json, jsonb and oid. Postgres describes each type that is not built in before the relation that uses it. It sends a
// domain under the name of its base type (proto.c, logicalrep_write_typ).
func (d *Decoder) readType(r *reader) error {
	oid, schema, name := r.uint32(), r.cstring(), r.cstring()
	base := map[string]uint32{"bytea": ByteaOID, "json": JSONOID, "jsonb": JSONBOID, "oid": 26}[string(name)]
	if len(schema) == 0 && base != 0 { // "" is pg_catalog
		d.domains[oid] = base
	}
	return r.end()
}

// source returns a table's index in Config.Tables, or -1, and that entry with the table's name in place of a pattern. A recreated table is
// found by its name, a renamed table by its OID. Patterns are tried last.
func (d *Decoder) source(r Relation) (int, Table) {
	i, t := d.cfg.find(r.OID, r.Schema, r.Name)
	if i < 0 && d.cfg.History != nil {
		if schema, name, ok := d.cfg.History.Table(r); ok {
			return d.cfg.find(r.OID, schema, name)
		}
	}
	return i, t
}

// read parses the column values of an inserted row into rel.values. NULL becomes nil; an empty string becomes an empty, non-nil slice.
func (rel *relation) read(r *reader) error {
	if kind := r.uint8(); kind != 'N' {
		return r.malformed(fmt.Sprintf("unexpected tuple kind %q", kind))
	}
	if n := int(r.uint16()); n != len(rel.columns) {
		return r.malformed(fmt.Sprintf("%d columns where the relation has %d", n, len(rel.columns)))
	}
	for _, value := range rel.values {
		switch kind := r.uint8(); kind {
		case 't': // text
			*value = r.next(int(int32(r.uint32())))
		case 'n':
			*value = nil
		case 'u':
			return r.malformed("an insert with an unchanged TOAST value")
		default:
			return r.malformed(fmt.Sprintf("unexpected value kind %q", kind))
		}
	}
	return r.end()
}
