package columnguess

import (
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/config"
)

// Column is what the catalog says of a column.
type Column struct {
	Name     string
	SQL      string // the name, in quotes if SQL needs them
	Kind     string // the output function of its type without "out", which a domain shares with its base type: text, jsonb, oid, …
	Default  string // the expression, also that of its domain; "" if there is none
	Nullable bool
	Counted  bool // a sequence fills it
	Rounded  bool // it is a timestamp with less than microseconds
	Key      bool // it is the primary key
	KeyPart  bool // it is one of several columns of the primary key
}

// IsTime reports whether the column has a timestamp.
func (c Column) IsTime() bool { return c.Kind == "timestamptz" || c.Kind == "timestamp" }

// IsInteger reports whether the column has a whole number.
func (c Column) IsInteger() bool { return c.Kind == "int2" || c.Kind == "int4" || c.Kind == "int8" }

// IsBool reports whether the column has a boolean.
func (c Column) IsBool() bool { return c.Kind == "bool" }

// In reports whether an SQL condition seems to refer to the column.
func (c Column) In(condition string) bool {
	return condition != "" && regexp.MustCompile(`(?i)(^|\W)`+regexp.QuoteMeta(strings.Trim(c.SQL, `"`))+`(\W|$)`).MatchString(condition)
}

// isBookkeeping reports whether the column only records what has happened to a row.
func (c Column) isBookkeeping() bool {
	isOurs := c.Kind == "xid8" || c.Name == config.OwnOrder
	return c.Counted || c.Key || isOurs || len(Columns{c}.Named(bookkeepingNames)) > 0
}

// isStandard reports whether the column is one that init always creates, with that definition.
func (c Column) isStandard() bool {
	switch c.Name {
	case "id":
		emulatesUUIDv7 := strings.Contains(c.Default, "encode(set_bit(set_bit(") // before Postgres 18
		return c.Key && (c.Default == "uuidv7()" || emulatesUUIDv7)
	case "aggregatetype", "aggregateid", "type":
		return c.Kind == "varchar" && !c.Nullable && c.Default == ""
	case "payload":
		return c.Kind == "json" && c.Nullable && c.Default == ""
	}
	return false
}

// isAddedBySource reports whether the column is one that init creates for the WAL, or for polling by snapshot.
func (c Column) isAddedBySource() bool {
	switch c.Name {
	case config.OwnOrder:
		return c.Default == "clock_timestamp()"
	case config.SnapshotOrder:
		return c.Counted && c.Default == ""
	case "xid":
		return c.Default == "pg_current_xact_id()"
	}
	return false
}

// isLabel reports whether the column's type is one that a status may have.
func (c Column) isLabel() bool {
	return c.IsInteger() || slices.Contains([]string{"text", "varchar", "bpchar", "char", "name", "enum", "citext", "numeric"}, c.Kind)
}

// StartsSent reports whether the column's default is a value that a relay would give to a row that it has sent.
func (c Column) StartsSent() bool {
	switch initial := ConstantOf(c.Default); {
	case c.IsTime(), c.Kind == "date":
		return c.Default != ""
	case c.IsBool():
		return initial == "true"
	case c.IsInteger():
		return initial == "1" && c.isNumericFlag()
	default:
		return isWord(sentWords, initial)
	}
}

// isNumericFlag reports whether the column is a number with a name such as published, in which 1 stands for true.
func (c Column) isNumericFlag() bool {
	return c.IsInteger() && len(Columns{c}.Named(combined(sentWords, ""))) > 0
}
