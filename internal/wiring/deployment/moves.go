package deployment

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
)

// topicEdit is what a file changes about the topics of one entry.
type topicEdit struct {
	entry  *config.Database
	added  []string // the patterns of the topics that it stops publishing
	lifted []string // and of those that it begins to publish
	former []config.IgnoreRule
}

func (e topicEdit) changesNaming(source config.TopicNaming) bool {
	return slices.ContainsFunc(e.former, func(r config.IgnoreRule) bool { return r.NamingChanged(e.entry, source) })
}

var allTopics = []string{"*"}

func topicEditOf(db database.DB, values state.Values) topicEdit {
	e := topicEdit{entry: &db.Database}
	switch {
	case db.Store == nil: // nothing tells what it has ignored so far
	case values[db.CheckpointKey()] == nil:
		e.lifted = allTopics
	default: // its first rules were stored before its first checkpoint
		e.added, e.lifted = ignored.Changes(db.Settings, values)
		e.former = ignored.RulesInEffect(db.Settings, values)
	}
	return e
}

// findMove returns a move of topics between the slot of db and that of another entry, if their events have no rows. Otherwise it returns nil.
// It prefers a certain move. It reads the store of another entry only if that can decide, so that one destination does not depend on the others.
func findMove(ctx context.Context, db database.DB, conn *pgx.Conn, values state.Values) (*configchange.Move, error) {
	if db.File == nil {
		return nil, nil
	}
	own := topicEditOf(db, values)
	var uncertain *configchange.Move
	for _, entry := range db.Neighbours() {
		worstCase := topicEdit{entry: &entry, added: entry.Ignore.Topics, lifted: allTopics}
		possible, err := movesBetween(ctx, conn, own, worstCase)
		if err != nil {
			return nil, err
		}
		if possible == nil || entry.Slot == "" {
			continue
		}
		other := db.OpenEntry(entry)
		stored, err := database.ReadValues(ctx, other)
		if err != nil {
			return nil, fmt.Errorf("ask the store of database %s whether a topic moves: %w", entry.Name, err)
		}
		found, err := movesBetween(ctx, conn, own, topicEditOf(other, stored))
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(found, func(m configchange.Move) bool { return !m.Uncertain }); i >= 0 {
			return &found[i], nil
		}
		if found != nil {
			uncertain = &found[0]
		}
	}
	return uncertain, nil
}

// emptiedSQL says whether the tables that match the pattern $1 have had rows deleted, and have none left. It needs no right on them.
const emptiedSQL = `/* walferry:emptied */ select coalesce(sum(n_tup_del) > 0 and sum(n_live_tup) = 0, false)
	from pg_catalog.pg_stat_user_tables join pg_catalog.pg_class c on c.oid = coalesce(pg_catalog.pg_partition_root(relid), relid)
	join pg_catalog.pg_namespace s on s.oid = relnamespace
	where nspname || '.' || c.relname like $1`

// movesBetween returns the moves of events without rows, in both directions.
func movesBetween(ctx context.Context, conn *pgx.Conn, a, b topicEdit) (moves []configchange.Move, _ error) {
	for _, way := range []struct{ from, to topicEdit }{{a, b}, {b, a}} {
		for _, source := range config.MovedSources(way.from.entry, way.to.entry, way.from.added, way.to.lifted) {
			move := configchange.Move{From: way.from.entry.Name, To: way.to.entry.Name, Uncertain: a.changesNaming(source) || b.changesNaming(source)}
			if source.Messages {
				moves = append(moves, move)
				continue
			}
			var emptied bool
			if err := conn.QueryRow(ctx, emptiedSQL, quote.Like(source.Name)).Scan(&emptied); err != nil {
				return nil, fmt.Errorf("read the statistics of table %s: %w", source.Name, err)
			}
			if emptied {
				move.Table = source.Name
				moves = append(moves, move)
			}
		}
	}
	return moves, nil
}
