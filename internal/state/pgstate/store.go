// Package pgstate keeps the state of a database in tables of the schema walferry_state: in that database, or on another server.
//
// Tables beside the outbox have four traps:
//   - They are restored with the data, and then agree with the restored slot. So a file has a copy of the checkpoint: see state.Resume.
//   - Each write makes WAL, which is progress to write again. So progress without events is written rarely: see writer.Awaited.
//   - They cannot be written while the server shuts down, and a fast shutdown waits for the stream. So no error is checkpoint.ErrUnanswered,
//     after which a bridge would keep its stream open.
//   - A publication FOR ALL TABLES has them. So each has a primary key, and the configuration refuses a pattern that matches one.
package pgstate

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
)

// Store implements state.Store, state.Tables, state.Copied, state.Hurried and state.Followed.
type Store struct {
	Config func() (*pgx.ConnConfig, error) // returns the settings of walferry's own role, with freshly read secrets
	// Server is that of the events, which the tables share unless Elsewhere is true.
	Server    pg.Server
	Admin     *pgx.ConnConfig // if not nil, the store logs in with it instead, to the same database
	Elsewhere bool            // the store has a DSN of its own
	Key       string          // of the database's checkpoint
	CopyPath  string          // the file that gets a copy of each checkpoint; "" if there is none
	Pooled    bool            // connections may pass a pooler, so sessions keep no settings
	Granted   func(string)    // if not nil, Prepare reports a GRANT to it instead
	Watch     *Watch
	Log       zerolog.Logger

	// ForeignPublications returns other people's publications that would contain a new table of a schema.
	ForeignPublications func(ctx context.Context, conn *pgx.Conn, schema string) ([]string, error)
}

// Place implements state.Store.
func (s Store) Place() string { return s.name("schema walferry_state") }

func (s Store) name(object string) string {
	if s.Elsewhere {
		return object + " of state.dsn"
	}
	return object
}

// Notes implements state.Store.
func (s Store) Notes() (state.Notes, error) {
	l := s.link()
	return s.notesOn(l, l.Close), nil
}

// SharedNotes implements state.Followed.
func (s Store) SharedNotes() state.Notes { return s.notesOn(s.Watch.join(s)) }

func (s Store) notesOn(l *link, leave func()) state.Notes {
	n := notes{link: l, leave: sync.OnceFunc(leave)}
	if s.Pooled { // a lock would stay with the pooler's session
		return n
	}
	return &heartbeater{notes: n}
}

type notes struct {
	*link
	leave func()
}

func (n notes) Close() { n.leave() }

func (n notes) Put(ctx context.Context, key string, value []byte) error {
	return n.query(ctx, "with held as (select), "+putSQL+" select "+durably, []any{n.store.Key, []string{key}, [][]byte{value}}, []any{nil}, nil)
}

// putSQL gives the keys $2 of owner $1 the values $3, if the query held has a row. NULL removes a key.
const putSQL = `given as (select key, value from held, unnest($2::text[], $3::bytea[]) as t(key, value)),
	removed as (delete from walferry_state.checkpoints where owner = $1 and key in (select key from given where value is null)),
	written as (insert into walferry_state.checkpoints select $1, key, value from given where value is not null
		on conflict (owner, key) do update set value = excluded.value)`

// hurryLock is the advisory lock that commands share while they wait for a checkpoint of owner $1. It makes no WAL, and ends with the command.
const hurryLock = "hashtextextended('walferry hurry ' || $1::text, 0)"

// Hurry implements state.Hurried.
func (s Store) Hurry(ctx context.Context) (end func()) {
	l := s.link()
	err := l.use(ctx, func(ctx context.Context) error {
		pg.ForbidReuse(l.conn) // the lock must end with the link
		if err := l.checkVersion(ctx); err != nil {
			return err
		}
		return l.transact(ctx, "select from pg_advisory_lock_shared("+hurryLock+")", []any{s.Key}, nil, nil)
	})
	if unlessMissing(err) != nil {
		s.Log.Warn().Err(err).Msg("the bridge cannot be asked for a checkpoint, so this may take longer")
	}
	return l.Close
}
