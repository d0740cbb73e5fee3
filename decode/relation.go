package decode

import "slices"

// Table is one configured outbox table.
type Table struct {
	Schema, Name string
	Columns      Columns
}

// relation describes a table, as announced by a pgoutput Relation message. If the table's definition changes, Postgres sends a new
// Relation message before the next row.
type relation struct {
	source  int       // index of the outbox table in Config.Tables; -1: it is not an outbox table
	columns []int     // for each column its index in Table.Columns, or -1
	names   []string  // column names, in tuple order
	missing string    // name of a required column that the table lacks; if set, rows cannot be decoded
	bytea   bool      // the payload column's type is bytea, or a domain over it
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
	rel := otherTable
	source := d.source(oid, schema, name)
	if source >= 0 {
		rel = &relation{source: source}
	}
	for range r.uint16() {
		r.uint8() // skip the flag that says whether the column is part of the key
		column, typeOID := r.cstring(), r.uint32()
		r.uint32() // type modifier
		if source < 0 {
			continue
		}
		i := d.columns[source].index(column)
		value := &d.unmapped
		if i >= 0 {
			value = d.fields[source][i]
		}
		rel.columns, rel.names, rel.values = append(rel.columns, i), append(rel.names, string(column)), append(rel.values, value)
		rel.bytea = rel.bytea || i == RolePayload && d.bytea[typeOID]
	}
	if source >= 0 {
		for i, c := range d.columns[source] {
			if d.columns[source].Needed(i) && !slices.Contains(rel.columns, i) {
				rel.missing = c.Name
			}
		}
	}
	d.relations[oid] = rel
	return r.end()
}

// readType remembers domains over bytea. Postgres describes each type that is not built in before the relation that uses it. It sends a
// domain under the name of its base type (proto.c, logicalrep_write_typ).
func (d *Decoder) readType(r *reader) error {
	oid, schema, name := r.uint32(), r.cstring(), r.cstring()
	if len(schema) == 0 && string(name) == "bytea" { // "" is pg_catalog
		d.bytea[oid] = true
	}
	return r.end()
}

// source returns a table's index in Config.Tables, or -1. A recreated table is found by its name, a renamed table by its OID.
func (d *Decoder) source(oid uint32, schema, name []byte) int {
	i := slices.IndexFunc(d.cfg.Tables, func(t Table) bool { return t.Schema == string(schema) && t.Name == string(name) })
	if i < 0 {
		return slices.Index(d.cfg.OIDs, oid)
	}
	return i
}
