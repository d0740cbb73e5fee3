package delivery

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
)

// The streak, the marks and the totals count an ignored event like a delivered one. So each entry of ignore.topics is stored before it takes
// effect. Otherwise its events would be called delivered once it is removed.

// WhyIgnored is how every command says that an event is ignored.
const WhyIgnored = "its topic matches ignore.topics"

// SendIgnored is the advice for events that were ignored, and are wanted now.
const SendIgnored = "`walferry replay --from-table --in-place --topic PATTERN` publishes such rows"

// ignoredTopics is the value of state.IgnoredKey.
type ignoredTopics struct {
	Version int `json:"version"`
	// Until has, for each entry that ignore.topics has ever had, a transaction ID above those of all rows that it has left out, or stillIgnored.
	Until map[string]uint64 `json:"until"`
}

const stillIgnored = 0

// storedIgnoredTopics returns the entries in values. A value that cannot be read has none.
func storedIgnoredTopics(o database.DB, values state.Values) map[string]uint64 {
	var stored ignoredTopics
	if json.Unmarshal(state.IgnoredKey.In(values, o.CheckpointKey()), &stored) != nil || stored.Until == nil {
		return map[string]uint64{}
	}
	return stored.Until
}

func encodeIgnoredTopics(until map[string]uint64) []byte {
	value, _ := json.Marshal(ignoredTopics{Version: 1, Until: until}) // it has only strings and numbers
	return value
}

// FollowIgnoredTopics returns what a session must write before its first event: the entries of ignore.topics that are new, and the end of those
// that were removed. The result is empty if nothing has changed.
func FollowIgnoredTopics(ctx context.Context, o database.DB, values state.Values) (state.Values, error) {
	stored := storedIgnoredTopics(o, values)
	until := maps.Clone(stored)
	for pattern, end := range stored {
		if end != stillIgnored || slices.Contains(o.Database.Ignore.Topics, pattern) {
			continue
		}
		err := o.WithSQL(ctx, func(conn *pgx.Conn) error {
			return conn.QueryRow(ctx, "/* walferry:ignored */ select pg_snapshot_xmax(pg_current_snapshot())::text::bigint").Scan(&end)
		})
		if err != nil {
			return nil, fmt.Errorf("note the end of an entry of ignore.topics: %w", err)
		}
		until[pattern] = end
	}
	for _, pattern := range o.Database.Ignore.Topics {
		until[pattern] = stillIgnored
	}
	if maps.Equal(until, stored) {
		return nil, nil
	}
	return state.Values{state.IgnoredKey.Of(o.CheckpointKey()): encodeIgnoredTopics(until)}, nil
}

// NoteIgnoredTopics stores the entries of ignore.topics. A command calls it before it records rows as accounted for.
func NoteIgnoredTopics(ctx context.Context, o database.DB) error {
	if len(o.Database.Ignore.Topics) == 0 || o.Store == nil {
		return nil
	}
	values, err := o.Store.Read(ctx)
	if err != nil {
		return err
	}
	stored := storedIgnoredTopics(o, values)
	until := maps.Clone(stored)
	for _, pattern := range o.Database.Ignore.Topics {
		until[pattern] = stillIgnored
	}
	if maps.Equal(until, stored) {
		return nil
	}
	return state.Put(ctx, o.Store, state.IgnoredKey.Of(o.CheckpointKey()), encodeIgnoredTopics(until))
}

// FormerlyIgnored has the stored entries that ignore.topics no longer has.
type FormerlyIgnored []formerEntry

type formerEntry struct {
	pattern  string
	ignoring *database.Ignoring
	until    uint64
}

// FormerlyIgnoredIn returns the entries in values.
func FormerlyIgnoredIn(o database.DB, values state.Values) (former FormerlyIgnored) {
	stored := storedIgnoredTopics(o, values)
	for _, pattern := range slices.Sorted(maps.Keys(stored)) {
		if !slices.Contains(o.Database.Ignore.Topics, pattern) {
			earlier := o.Settings
			earlier.Database.Ignore.Topics = []string{pattern}
			former = append(former, formerEntry{pattern, earlier.Ignoring(), stored[pattern]})
		}
	}
	return former
}

// Pattern returns an entry that may have left out a row, or "". The row may as well have been sent before the entry was added, or afterwards.
func (f FormerlyIgnored) Pattern(row *table.Row) string {
	for _, entry := range f {
		oldEnough := entry.until == stillIgnored || row.XID < entry.until
		if oldEnough && entry.ignoring.Row(row) {
			return entry.pattern
		}
	}
	return ""
}
