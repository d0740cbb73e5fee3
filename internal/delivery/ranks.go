package delivery

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Ranks tells where the order column puts the rows of dead letters. Unlike a transaction ID, that survives an UPDATE
// and a rewrite. Call Want, then Read, then Of. It is not safe for concurrent use.
type Ranks struct {
	db     database.DB
	opener *Opener
	// unordered has the tables without an order column, by schema.table. Read fills it.
	unordered map[string]bool
	// keys is the set of the keys that Want has asked for.
	keys *spill.Table
	// rows has the rank of each row of those keys. Read fills it.
	rows *spill.Table
	// comparable is true if the order columns of different tables can be compared. Read sets it.
	comparable bool
}

// Rank is the place of a row among those of its Series, which are rows of one key whose order columns can be compared.
type Rank struct {
	Series Digest // zero if the event has no key or no order column
	N      uint64 // 0 if the row is gone, or cannot be told from another
}

// NewRanks returns Ranks that want no key.
func NewRanks(db database.DB, opener *Opener) *Ranks {
	const width = len(Digest{})
	return &Ranks{db: db, opener: opener, unordered: map[string]bool{}, keys: spill.NewTable(width+1, width), rows: spill.NewTable(width+8, width)}
}

// Promised reports whether the configuration names an order column.
func (r *Ranks) Promised() bool {
	names := func(t config.Outbox) bool { return t.OrderColumn != "" }
	return slices.ContainsFunc(r.db.Database.Outbox, names) || slices.ContainsFunc(r.db.Database.Patterns, names)
}

// Want makes Read look for the rows with the key of l.
func (r *Ranks) Want(l *state.Letter) error {
	if key, _, ok := r.identify(l); ok {
		return r.keys.Add(key[:], []byte{1})
	}
	return nil
}

// Read reads the tables that have an order column, if a key is wanted. It reports whether there is a row of such a key.
func (r *Ranks) Read(ctx context.Context) (found bool, err error) {
	if r.keys.Empty() {
		return false, nil
	}
	err = table.Retry(func() error { return r.read(ctx) }) // a rewrite is noticed before the first row
	return err == nil && !r.rows.Empty(), err
}

func (r *Ranks) read(ctx context.Context) error {
	db := r.db
	snapshot, resolved, err := db.OpenTables(ctx)
	if err != nil {
		return err
	}
	defer snapshot.Close(ctx)
	var queries []table.Query
	for i, q := range resolved.Queries() {
		outbox := db.Database.Outbox[i]
		isUnreadable := db.OrderOf(outbox).Inferred && q.Match.Unfit != nil
		if q.OrderColumn == "" || isUnreadable {
			r.unordered[outbox.Table] = true
		} else {
			queries = append(queries, q)
		}
	}
	if len(queries) == 0 {
		return nil
	}
	if r.comparable, err = snapshot.Comparable(ctx, queries); err != nil {
		return err
	}
	opener := NewOpener(db) // the patterns of db are resolved
	n := uint64(0)
	return snapshot.ReadAll(ctx, queries, func(row *table.Row, _ *table.RowError) error {
		if row.Unsent {
			return nil
		}
		key, name := opener.rowNames(row.Table(), &row.Event)
		wanted, err := r.keys.First(key[:])
		if wanted == nil {
			return err
		}
		n++
		return r.rows.Add(name[:], binary.BigEndian.AppendUint64(nil, n))
	})
}

// Of returns the rank of the row of l.
func (r *Ranks) Of(l *state.Letter) (rank Rank, _ error) {
	key, name, ok := r.identify(l)
	if !ok || r.unordered[r.opener.Where(l)] {
		return rank, nil
	}
	rank.Series = key
	if !r.comparable {
		rank.Series = DigestOf(key[:], []byte(r.opener.Where(l)))
	}
	if r.opener.Orphaned(l) { // the new table may use its id again
		return rank, nil
	}
	for record, err := range r.rows.Find(name[:]) {
		if err != nil || rank.N != 0 {
			return Rank{Series: rank.Series}, err
		}
		rank.N = binary.BigEndian.Uint64(record[len(name):])
	}
	return rank, nil
}

// Close removes the temporary files.
func (r *Ranks) Close() {
	r.keys.Close()
	r.rows.Close()
}

// identify returns the rowNames of l. ok is false unless l has a key, and is from a table.
func (r *Ranks) identify(l *state.Letter) (key, name Digest, ok bool) {
	tables := len(r.db.Database.Outbox) + len(r.db.Database.Patterns) // the other sources are logical messages
	for ev := range r.opener.Events(l) {                              //nolint:errcheck // an event that is broken has a row too
		if ev != nil && ev.AggregateID != nil && ev.Source < tables {
			key, name = r.opener.rowNames(r.opener.Where(l), ev)
			return key, name, true
		}
	}
	return key, name, false
}
