package database

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/table"
)

// Resolved has the outbox tables of an entry as the catalog has them: with the matches of its patterns, and with the order of their rows.
// Only it has the queries for all rows, so no command can read rows and overlook a table. Resolve and OpenTables return it.
type Resolved struct{ settings Settings }

// Queries returns a query for all rows of each outbox table.
func (r *Resolved) Queries() (queries []table.Query) {
	for i := range r.settings.Database.Outbox {
		queries = append(queries, r.settings.Query(i))
	}
	return queries
}

// Unfit returns the sorted names of the unfit matches.
func (r *Resolved) Unfit() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.settings.Matches)), func(name string) bool { return r.settings.Matches[name].Unfit == nil })
}

// Incomplete returns those names of Unfit that lack a column of the events.
func (r *Resolved) Incomplete() []string {
	return slices.DeleteFunc(r.Unfit(), func(name string) bool { return r.settings.Matches[name].Incomplete == nil })
}

// FitQueries is Queries for a command that continues without the unfit matches. It must report Skipped.
func (r *Resolved) FitQueries() []table.Query {
	queries := r.Queries()
	for i := range queries {
		queries[i].SkipsUnfit = true
	}
	return queries
}

// ErrSkipped is in the error of a command that has done its work, except for the unfit matches.
var ErrSkipped = errors.New("a table was skipped")

// Skipped returns the error that reports the unfit matches, or nil if there is none.
func (r *Resolved) Skipped() error {
	names := r.Unfit()
	if len(names) == 0 {
		return nil
	}
	first, _ := errors.AsType[*hint.Error](r.settings.Matches[names[0]].Unfit) // newMatch gives no other type
	return &hint.Error{Reason: "skipped " + finding.Some(names) + ": " + first.Reason, Hint: first.Hint, Err: ErrSkipped}
}

// CheckFit fails for an incomplete match, unless that looks like a new tenant whose migrations are still running: it is
// empty, and another match fits the configuration.
func (r *Resolved) CheckFit(ctx context.Context, conn *pgx.Conn) error {
	names := r.Incomplete()
	noneFits := len(names) == len(r.settings.Matches)
	for _, name := range names {
		if m := r.settings.Matches[name]; noneFits || !m.Empty(ctx, conn) {
			return m.Incomplete
		}
	}
	return nil
}
