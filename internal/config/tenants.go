package config

import (
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
)

// IsTenantTable reports whether a table or a pattern of db may have the same events as another one: a pattern of db
// matches it, or another database among all has a table of that name.
func IsTenantTable(all []Database, db *Database, table string) bool {
	hasItElsewhere := func(other Database) bool {
		if !other.Lists(table) && !other.hasPatternFor(table) {
			return false
		}

		isSameDatabase := other.Name == db.Name || sameLocation(*db, other)
		return !isSameDatabase
	}
	return db.hasPatternFor(table) || slices.ContainsFunc(all, hasItElsewhere)
}

// TenantTables returns the names in db.Outbox for which IsTenantTable is true.
func TenantTables(all []Database, db *Database) (tables []string) {
	for _, t := range db.Outbox {
		if IsTenantTable(all, db, t.Table) {
			tables = append(tables, t.Table)
		}
	}
	return tables
}

// Lists reports whether db.Outbox has a table of that name.
func (db *Database) Lists(table string) bool {
	for i := range db.Outbox { // by index, because copying the large entries takes ten times as long
		if db.Outbox[i].Table == table {
			return true
		}
	}
	return false
}

func (db *Database) hasPatternFor(table string) bool {
	return slices.ContainsFunc(db.Patterns, func(p Outbox) bool { return decode.Match(p.Table, table) })
}

// SharesTopics reports whether a pattern matches t, and the topic of t leaves out a part in which the tables of that pattern differ.
func (db *Database) SharesTopics(t *Outbox) bool {
	return slices.ContainsFunc(db.Patterns, func(p Outbox) bool {
		schema, name, _ := strings.Cut(p.Table, ".")
		lacksSchema := strings.Contains(schema, "*") && !strings.Contains(t.Topic, "{table.schema}")
		lacksName := strings.Contains(name, "*") && !strings.Contains(t.Topic, "{table.name}")
		return (lacksSchema || lacksName) && decode.Match(p.Table, t.Table)
	})
}
