// Package tables names the tables of the package saga, which sagatest needs too.
package tables

import (
	"cmp"

	"github.com/jackc/pgx/v5"
)

// Names are quoted for SQL.
type Names struct{ Instances, Barriers, Horizons, Timers string }

// In returns the names in a schema. The default is public.
func In(schema string) Names {
	name := func(table string) string { return pgx.Identifier{cmp.Or(schema, "public"), table}.Sanitize() }
	return Names{name("saga_instances"), name("saga_barriers"), name("saga_horizons"), name("saga_timers")}
}

// Timed returns the tables that have the columns due_at and failures.
func (n Names) Timed() []string { return []string{n.Instances, n.Barriers, n.Timers} }
