package pgstate

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/walferry/walferry/internal/state"
)

// Most values rarely change, and some are large. So each read gets the hashes of all present values, but only the contents that the
// previous read did not have. The hashes cover keys and contents, so the result is also right after a restore.

// group is values that have one hash: the index entries of a day, or any other value alone.
type group struct {
	keys     []string
	contents [][]byte
}

// groups are the result of a read, by hash. They are never changed.
type groups map[string]group

// groupsSQL selects the groups of owner $1, without the keys and contents of those whose hashes are in $2. The keys of the index begin
// with $3, and are included if $4 is true.
const groupsSQL = `select hash, case when known is null then keys end, case when known is null then contents end from (
	select array_agg(key order by key) as keys, array_agg(value order by key) as contents,
		left(encode(sha256(string_agg(sha256(textsend(key)) || sha256(value), '' order by key)), 'base64'), 22) as hash
	from walferry_state.checkpoints where owner = $1 and ($4 or not starts_with(key, $3))
	group by case when starts_with(key, $3) then left(key, length($3 || 'YYYY-MM-DD')) else key end
) g left join unnest($2::text[]) as known on known = hash`

// Read implements state.Store.
func (s Store) Read(ctx context.Context) (state.Values, error) {
	l := s.link()
	defer l.Close()
	return l.read(ctx)
}

// read returns all values.
func (l *link) read(ctx context.Context) (state.Values, error) {
	return l.readBy(ctx, l.query, &l.store.Watch.lastRead, true)
}

// readBy reads the values with query or peek. It takes the unchanged ones from last, and then replaces last.
func (l *link) readBy(ctx context.Context, run func(context.Context, string, []any, []any, func()) error,
	last *atomic.Pointer[groups], withIndex bool,
) (state.Values, error) {
	var known groups
	if before := last.Load(); before != nil {
		known = *before
	}
	var hash string
	var row group
	found := groups{}
	values := state.Values{}
	args := []any{l.store.Key, slices.Collect(maps.Keys(known)), state.Index.Key("").Of(l.store.Key), withIndex}
	err := run(ctx, groupsSQL, args, []any{&hash, &row.keys, &row.contents}, func() {
		g, unchanged := known[hash]
		if !unchanged {
			g = row
		}
		found[hash] = g
		for i, key := range g.keys {
			values[key] = bytes.Clone(g.contents[i])
		}
	})
	if err == nil {
		last.Store(&found)
	}
	return values, unlessMissing(err)
}
