package decode

import "slices"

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
	missing string   // name of a required column that the table lacks; if set, rows cannot be decoded
	types   []Type   // column types, in tuple order
	layout  *Layout
	values  []*[]byte // for each column, where its decoded value is stored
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
	source, table := d.source(oid, schema, name)
	if d.relations[oid] = otherTable; source < 0 {
		return
	}
	rel := &relation{source: source, names: names, types: types, layout: NewLayout(table, &d.change.Event)}
	for n, column := range names {
		i, value := table.Columns.Index(column), &d.unmapped
		if i >= 0 {
			value, rel.layout.Types[i] = rel.layout.fields[i], types[n]
		}
		rel.columns, rel.values = append(rel.columns, i), append(rel.values, value)
	}
	for i, c := range table.Columns {
		essential := !d.saved || i < StandardRoles && i != RoleType
		if essential && table.Columns.Needed(i) && !slices.Contains(rel.names, c.Name) {
			rel.missing = c.Name
		}
	}
	d.relations[oid] = rel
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
func (d *Decoder) source(oid uint32, schema, name string) (int, Table) {
	tables := d.cfg.Tables
	i := slices.IndexFunc(tables, func(t Table) bool { return t.Schema == schema && t.Name == name })
	if i < 0 {
		i = slices.Index(d.cfg.OIDs, oid)
	}
	if i >= 0 {
		return i, tables[i]
	}
	if i = slices.IndexFunc(tables, func(t Table) bool { return t.Matches(schema, name) }); i < 0 {
		return i, Table{}
	}
	return i, Table{schema, name, tables[i].Columns}
}
