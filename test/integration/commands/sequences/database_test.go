package sequences

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// A database has the outbox tables of one sequence. It tells the model what is written to them.
type database struct {
	ctx      context.Context
	story    *story
	model    *model.Model
	options  options
	onCommit func()

	dsn    string
	conn   *pgx.Conn
	source source
	paused bool // `walferry pause` has succeeded

	tables    []*table
	payload   string // the name of that column
	staged    string // a table with rows that is no partition yet
	shuffled  bool   // a table with an attached partition was rewritten, so only order_column orders its rows
	forgotten bool   // a table was renamed or partitioned, so walferry has forgotten what it knew of its rows

	typePrefix string // begins each aggregatetype, if the template has nothing else

	ages map[int]time.Duration // of the events that do not have the usual one

	commits   []string // the LSN after each
	lastEvent string   // the LSN after the last commit that gave the source an event
	discarded []int    // events that are given up and not written again
}

func (db *database) exec(sql string, args ...any) {
	_, err := db.conn.Exec(db.ctx, sql, args...)
	db.story.check(err)
}

func query[T any](db *database, sql string, args ...any) (value T) {
	db.story.check(db.conn.QueryRow(db.ctx, sql, args...).Scan(&value))
	return value
}

// transaction commits what f does.
func (db *database) transaction(f func()) {
	first := db.model.Next()
	db.exec("begin")
	f()
	db.exec("commit")
	db.commits = append(db.commits, query[string](db, "select pg_current_wal_flush_lsn()::text"))
	if first < db.model.Next() && !db.model.Event(first).Hidden {
		db.lastEvent = db.commits[len(db.commits)-1]
	}
	db.onCommit()
}

func (db *database) polls() bool {
	_, ok := db.source.(*poll)
	return ok
}

// wal returns the source of a step that is in walVerbs.
func (db *database) wal() *wal { return db.source.(*wal) }
