package columnguess

import (
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/config"
)

// LooksCreatedByInit reports whether the table has the columns and defaults that `walferry init` gives it, with either source and in any
// release. configured has the further columns that the configuration makes init add.
func (t *Table) LooksCreatedByInit(configured []string) bool {
	const standardColumns = 5
	standard := 0
	for _, c := range t.Columns {
		switch {
		case c.isStandard():
			standard++
		case !c.isAddedBySource() && !slices.Contains(configured, c.Name):
			return false
		}
	}
	return standard == standardColumns && !t.partitioned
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
