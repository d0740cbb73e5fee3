package decode

import "slices"

// A role says what an outbox column, or a member of a logical message's JSON object, means for the event. It is also the column's index in Columns.
const (
	RoleID = iota
	RoleAggregateType
	RoleAggregateID
	RoleType
	RolePayload
)

// Roles describes the standard outbox columns. Configuration, publication, SQL and decoder all iterate over it, so a new role needs one entry here.
var Roles = [...]struct {
	Name     string // key in the configuration, and default name of the column
	Required bool   // the column must not be NULL
	SQL      string // type and constraints in the table that `walferry init` creates, on Postgres 18
	field    func(*Event) *[]byte
}{
	RoleID:            {"id", true, "uuid PRIMARY KEY DEFAULT uuidv7()", func(ev *Event) *[]byte { return &ev.ID }},
	RoleAggregateType: {"aggregatetype", true, "varchar(255) NOT NULL", func(ev *Event) *[]byte { return &ev.AggregateType }},
	RoleAggregateID:   {"aggregateid", true, "varchar(255) NOT NULL", func(ev *Event) *[]byte { return &ev.AggregateID }},
	RoleType:          {"type", false, "varchar(255) NOT NULL", func(ev *Event) *[]byte { return &ev.Type }},
	RolePayload:       {"payload", false, "json", func(ev *Event) *[]byte { return &ev.Payload }},
}

// Column is a column of an outbox table, or a member of a logical message's JSON object.
type Column struct {
	Name     string // empty if the table has no such column
	Header   string // name of the header that carries the column's value; empty for no header
	Nullable bool   // allows NULL even in a column that is normally required
}

// Columns lists an outbox table's columns. The standard columns come first, in the order of Roles. Any further columns only supply headers.
type Columns []Column

// DefaultColumns returns the standard outbox columns with their default names, which are those of Debezium's outbox event router.
func DefaultColumns() (columns Columns) {
	for _, role := range Roles {
		columns = append(columns, Column{Name: role.Name})
	}
	return columns
}

// Needed reports whether the outbox table must have column i. The event type column is optional unless it is mapped to a header.
func (c Columns) Needed(i int) bool {
	return c[i].Name != "" && (i != RoleType || c[i].Header != "")
}

// index returns the index of the column with that name, or -1.
func (c Columns) index(name []byte) int {
	return slices.IndexFunc(c, func(column Column) bool { return column.Name == string(name) })
}

// Header is a header of an event.
type Header struct {
	Key   string
	Value []byte
}

// Fields returns, for each column, a pointer through which the caller stores its value, or nil for NULL. Call Finish after storing the values.
func (ev *Event) Fields(columns Columns) (fields []*[]byte) {
	for _, role := range Roles {
		fields = append(fields, role.field(ev))
	}
	for range columns[len(Roles):] {
		fields = append(fields, new([]byte))
	}
	return fields
}

// Finish builds the event's headers from the column values in fields. It returns the index of the first required column that is NULL, or -1.
func (ev *Event) Finish(columns Columns, fields []*[]byte) (null int) {
	null = -1
	for i := range columns {
		if value := *fields[i]; value == nil {
			if null < 0 && i < len(Roles) && Roles[i].Required && !columns[i].Nullable {
				null = i
			}
		} else if columns[i].Header != "" {
			ev.Headers = append(ev.Headers, Header{columns[i].Header, value})
		}
	}
	return null
}
