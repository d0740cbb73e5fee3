// Package history remembers the sources of a database: which tables and prefixes earlier configurations published, with which columns, and under
// which names. The WAL may be older than the configuration, and services may be too. With that memory, such events are published, or they stop the
// bridge. Without it they would look like rows of any other table, and be confirmed.
package history

import (
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
)

// Config is what today's configuration says about sources. All names of tables are schema.table. They and the prefixes may be patterns.
type Config struct {
	Tables   []Entry // in the order in which the decoder tries them
	Prefixes []string

	IgnoredTables, IgnoredPrefixes []string
}

// Entry is an entry of the option outbox.
type Entry struct {
	Table string
	// Uses maps what the entry does with a column to that column's name. The keys are the same in each configuration, so they show that one
	// column has taken the place of another. A key that ends with Optional needs no value.
	Uses   map[string]string
	Former map[string]string // former_columns
}

// Optional ends a key of Entry.Uses.
const Optional = "?"

// matches is decode.Table.Matches for qualified names. A schema's name has no dot.
func matches(pattern, table string) bool {
	schemas, names, _ := strings.Cut(pattern, ".")
	schema, name, _ := strings.Cut(table, ".")
	return decode.Match(schemas, schema) && decode.Match(names, name)
}

func matchesAny(patterns []string, table string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return matches(pattern, table) })
}

func isPattern(name string) bool { return strings.Contains(name, "*") }

// entry returns the entry that publishes a table, or nil.
func (c *Config) entry(table string) *Entry {
	for i := range c.Tables {
		if matches(c.Tables[i].Table, table) {
			return &c.Tables[i]
		}
	}
	return nil
}

// Unlisted reports whether the configuration says nothing about a table.
func (c *Config) Unlisted(table string) bool {
	return c.entry(table) == nil && !matchesAny(c.IgnoredTables, table)
}

// Shared returns a table that both the configuration and a list of names and patterns have, or "".
func (c *Config) Shared(tables []string) string {
	for _, name := range tables {
		if c.entry(name) != nil {
			return name
		}
	}
	for _, e := range c.Tables {
		if matchesAny(tables, e.Table) {
			return e.Table
		}
	}
	return ""
}

// fold returns what all spellings of a name have in common.
func fold(name string) string { return strings.ToLower(strings.ReplaceAll(name, `"`, "")) }

// twinOf returns the entry that differs from the name of a table only by case or quotes, or "".
func (c *Config) twinOf(table string) string {
	table = fold(table)
	for _, e := range c.Tables {
		if matches(fold(e.Table), table) {
			return e.Table
		}
	}
	return ""
}

func hasPrefix(patterns []string, prefix string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return decode.Match(pattern, prefix) })
}
