package debezium

import "github.com/walferry/walferry/decode"

// Column is what Postgres' catalog says about a column.
type Column struct {
	Type     string // pg_type.typname; of a domain's base type, or of an array's elements
	Modifier int32  // the type modifier, or -1
	Array    bool
	Labels   []string // of an enum, in their order
	NotNull  bool
	Default  string // an SQL expression, or ""
}

// builtInTypes has the names of the common types by their OID. 0 is a column that the table lacks.
var builtInTypes = map[uint32]string{
	0:    "missing",
	16:   "bool",
	17:   "bytea",
	20:   "int8",
	21:   "int2",
	23:   "int4",
	25:   "text",
	114:  "json",
	700:  "float4",
	701:  "float8",
	1042: "bpchar",
	1043: "varchar",
	1082: "date",
	1083: "time",
	1114: "timestamp",
	1184: "timestamptz",
	1700: "numeric",
	2950: "uuid",
	3802: "jsonb",
}

// Assume describes the columns of a table without a catalog. It takes the id, the key and the type
// as NOT NULL, as they are in Debezium's own table. known is false if a column's type is not among
// the builtInTypes; such a column is text.
func Assume(l *decode.Layout) (columns []Column, known bool) {
	known = true
	for i, t := range l.Types {
		name, isBuiltIn := builtInTypes[t.OID]
		columns = append(columns, Column{Type: name, Modifier: t.Modifier, NotNull: i < decode.RolePayload})
		known = known && isBuiltIn
	}
	return columns, known
}
