package decode

import (
	"slices"
	"strings"
)

// A role says what an outbox column, or a member of a logical message, means for the event. It is also the column's index in Columns.
// These are the standard roles, for which Event has a field. Role finds the others.
const (
	RoleID = iota
	RoleAggregateType
	RoleAggregateID
	RoleType
	RolePayload
	StandardRoles // how many there are
)

// Roles describes the roles of columns. Configuration, publication, SQL and decoder all iterate over it, so a new role needs one line here.
var Roles = [...]struct {
	Name     string // key in the configuration; for a standard role also the default name of the column
	Required bool   // the column must not be NULL
	SQL      string // type and constraints in the table that `walferry init` creates, on Postgres 18
}{
	{"id", true, "uuid PRIMARY KEY DEFAULT uuidv7()"},
	{"aggregatetype", true, "varchar(255) NOT NULL"},
	{"aggregateid", true, "varchar(255) NOT NULL"},
	{"type", false, "varchar(255) NOT NULL"},
	{"payload", false, "json"},
	{"partition", false, "integer"},
	{"timestamp", false, "timestamptz"},
	{"headers", false, "json"},
	{"tracecontext", false, "text"},
	{"version", false, "integer"},
}

// Role returns the index in Roles of the role with that name, or -1.
func Role(name string) int {
	for i := range Roles {
		if Roles[i].Name == name {
			return i
		}
	}
	return -1
}

// Column is a column of an outbox table, or a member of a logical message.
type Column struct {
	Name     string // empty if no column has this role
	Header   string // name of the header that carries the column's value; empty for no header
	Nullable bool   // allows NULL even in a column that is normally required
	Optional bool   // the table need not have the column; its value is then NULL
	Unused   bool   // the record does not depend on it, so Config.Updated ignores it
}

// Columns lists the columns to read: first one for each entry of Roles, then any others. A name may occur several times.
type Columns []Column

// DefaultColumns returns the standard outbox columns with their default names, which are those of Debezium's outbox event router.
func DefaultColumns() Columns {
	columns := make(Columns, len(Roles))
	for role := range StandardRoles {
		columns[role].Name = Roles[role].Name
	}
	columns[RoleType].Optional = true
	return columns
}

// Needed reports whether the outbox table must have column i.
func (c Columns) Needed(i int) bool { return c[i].Name != "" && !c[i].Optional }

// Need makes the table need the column with that name, and returns its index. It appends the column if c does not have it.
func (c *Columns) Need(name string) int {
	i := c.Index(name)
	if i < 0 {
		i, *c = len(*c), append(*c, Column{Name: name})
	}
	(*c)[i].Optional = false
	return i
}

// Index returns the index of the first column with that name, or -1.
func (c Columns) Index(name string) int {
	if name == "" {
		return -1
	}
	return slices.IndexFunc(c, func(column Column) bool { return column.Name == name })
}

// Header is a header of an event.
type Header struct {
	Key   string
	Value []byte
}

// Type is the type of a column in Postgres. It is zero if the table or message has no such column.
type Type struct {
	OID      uint32 `json:"oid"` // of a domain over bytea, json, jsonb or oid: that type's. Of another domain: its own in the WAL, its base type's in a query
	Modifier int32  `json:"mod"` // atttypmod
}

// The types that the members of logical messages have. In a JSON object, a string is text and any other value is JSON.
const (
	ByteaOID = 17
	TextOID  = 25
	JSONOID  = 114
)

// JSONBOID is the type of a jsonb column.
const JSONBOID = 3802

// Layout is what the events of one table, or of one message prefix, have in common. If a table is altered, its rows get a new Layout.
type Layout struct {
	Schema, Table string // empty for logical messages
	OID           uint32 // of the table; 0 unless the row comes from the WAL
	Columns       Columns
	Types         []Type // by index in Columns; for logical messages, they change with each event

	ev                *Event
	fields            []*[]byte // by index in Columns: where the value is stored
	required, headers []int     // indexes in Columns
	written           []int     // indexes in Columns
	repeats           [][2]int  // indexes of a column that has the name of an earlier one, and of that earlier one
}

// NewLayout returns a Layout that stores the values of t's columns in ev. The caller fills in Types.
func NewLayout(t Table, ev *Event) *Layout {
	l := &Layout{Schema: t.Schema, Table: t.Name, Columns: t.Columns, Types: make([]Type, len(t.Columns)), ev: ev}
	for i, c := range t.Columns {
		l.fields = append(l.fields, new([]byte))
		if i < StandardRoles {
			l.fields[i] = ev.field(i)
		}
		if first := t.Columns.Index(c.Name); 0 <= first && first < i {
			l.repeats = append(l.repeats, [2]int{i, first})
		}
		if i < len(Roles) && Roles[i].Required && c.Name != "" && !c.Nullable {
			l.required = append(l.required, i)
		}
		if c.Header != "" {
			l.headers = append(l.headers, i)
		}
	}
	return l
}

// Written reports whether the rows from the WAL have column i, under any name. They do not if the column is newer.
func (l *Layout) Written(i int) bool {
	return slices.Contains(l.written, l.Columns.Index(l.Columns[i].Name))
}

// Set stores the value of column i without a copy; nil is NULL. Of columns with the same name, only the first needs it.
func (l *Layout) Set(i int, value []byte) { *l.fields[i] = value }

// Finish completes the event after its values are stored. It returns the index of the first required column that is NULL, or -1.
func (l *Layout) Finish() (null int) {
	l.ev.Layout = l
	for _, r := range l.repeats {
		*l.fields[r[0]], l.Types[r[0]] = *l.fields[r[1]], l.Types[r[1]]
	}
	l.ev.PayloadHex = l.Table != "" && l.Types[RolePayload].OID == ByteaOID
	for _, i := range l.headers {
		if value := *l.fields[i]; value != nil {
			l.ev.Headers = append(l.ev.Headers, Header{l.Columns[i].Header, value})
		}
	}
	for _, i := range l.required {
		if *l.fields[i] == nil {
			return i
		}
	}
	return -1
}

// Match reports whether name matches a pattern in which * stands for any text. No other character is special.
func Match(pattern, name string) bool {
	part, pattern, more := strings.Cut(pattern, "*")
	if !more {
		return part == name
	}
	name, ok := strings.CutPrefix(name, part)
	for ok {
		if part, pattern, more = strings.Cut(pattern, "*"); !more {
			return strings.HasSuffix(name, part)
		}
		_, name, ok = strings.Cut(name, part)
	}
	return false
}
