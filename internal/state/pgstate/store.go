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
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/webroles"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/state/filestate"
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

// Check implements state.Store.
func (s Store) Check(ctx context.Context, systemID string, _ finding.Broker) (found finding.Store) {
	const name, why = "state", "walferry cannot move on until it has stored its progress and its dead letters"
	l := s.link()
	defer l.Close()
	var beside, synced bool
	var publications string
	err := l.query(ctx, `select system_identifier::text = $1, current_setting('fsync')::bool,
			(select coalesce(string_agg(quote_ident(pubname), ', '), '') from pg_catalog.pg_publication where puballtables)
		from pg_control_system()`, []any{systemID}, []any{&beside, &synced, &publications}, nil)
	if err == nil {
		err = l.checkRights(ctx)
	}
	switch {
	case errors.Is(err, errNoTables):
		found.Lacks(name, err.Error(), why)
		return found
	case err != nil:
		found.Fail(name, why, err, "start the server, or correct its address")
		found.Unreadable = s.Place()
		return found
	default:
		found.OK(name, "%s has version %d, and role %s may write to it", s.Place(), version, l.role)
	}
	if !synced {
		found.Add(finding.Note, name, "its server runs with fsync off", "a crash of that machine may lose checkpoints and dead letters")
	}
	if publications != "" {
		found.Add(finding.Note, name, "its tables are in "+publications+", which is FOR ALL TABLES",
			"walferry ignores their rows. Other subscribers get them, dead letters too, and need the same tables")
	}
	if beside {
		s.checkCopy(&found.List)
	}
	return found
}

// checkCopy says which restores of the server would go unnoticed.
func (s Store) checkCopy(found *finding.List) {
	const name, why = "restore", "a restore takes back slot and checkpoint together, so only the copy of the checkpoint shows it"
	switch c, _, err := s.Copy(); {
	case err != nil:
		found.Fail(name, why, err)
	case s.CopyPath == "":
		found.Add(finding.Note, name, "goes unnoticed if it brings back the slot too, as a disk snapshot does", "the topics may then have events that the database has lost",
			"set state.dsn to another server")
	case c == nil:
		found.Add(finding.Warning, name, s.CopyPath+" does not exist here: a restore or a clone of the server would go unnoticed", why,
			"let `walferry run` write to that directory, or set state.dsn to another server")
	default:
		found.Add(finding.Note, name, "goes unnoticed if "+s.CopyPath+" is restored too, or lost", why)
	}
}

// Copy implements state.Copied.
func (s Store) Copy() (c *checkpoint.Checkpoint, place string, err error) {
	if s.CopyPath == "" {
		return nil, "", nil
	}
	c, err = filestate.File(s.CopyPath).Read()
	if err != nil {
		return nil, "", hint.Errorf("let walferry's user read it. If it is damaged, and the database was not restored, delete it",
			"%s, the copy of the checkpoint, cannot be read: %v", s.CopyPath, err)
	}
	return c, s.CopyPath, nil
}

// writeCopy replaces the copy of the checkpoint; nil removes it.
func (s Store) writeCopy(value []byte) error { return filestate.File(s.CopyPath).Write(value) }

// version is that of the tables. A later version must be able to open them, and this one refuses any other.
const version = 1

// tablesSQL creates what is missing. It needs CREATE on the database only if the schema is missing. In each table, owner is the key of a database's
// checkpoint. Each has a primary key, because a publication FOR ALL TABLES would otherwise forbid updates. What comes from an event is bytea,
// because it need not be valid in the database's encoding.
var tablesSQL = untilVersionSQL + "    INSERT INTO walferry_state.version VALUES (1);\n" + afterVersionSQL

// EmptyTablesSQL creates the tables at a subscriber, which may copy the row of the version from its publisher.
var EmptyTablesSQL = untilVersionSQL + afterVersionSQL

const untilVersionSQL = `DO $walferry$ BEGIN
  PERFORM pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('walferry_state', 0));
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname OPERATOR(pg_catalog.=) 'walferry_state') THEN
    CREATE SCHEMA walferry_state;
  END IF;
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname OPERATOR(pg_catalog.=) 'walferry_state'
      AND tablename OPERATOR(pg_catalog.=) 'version') THEN
    CREATE TABLE walferry_state.version (version integer PRIMARY KEY);
`

var afterVersionSQL = `    CREATE TABLE walferry_state.writers (owner pg_catalog.text, job pg_catalog.text, epoch bigint NOT NULL, PRIMARY KEY (owner, job));
    CREATE TABLE walferry_state.checkpoints (owner pg_catalog.text, key pg_catalog.text, value pg_catalog.bytea NOT NULL, PRIMARY KEY (owner, key));
    CREATE TABLE walferry_state.dead_letters (
      owner pg_catalog.text, number bigint GENERATED ALWAYS AS IDENTITY, name pg_catalog.bytea NOT NULL,
      added pg_catalog.timestamptz NOT NULL DEFAULT pg_catalog.now(), outcome pg_catalog.text NOT NULL DEFAULT '',
      position pg_catalog.text NOT NULL, kind pg_catalog.text NOT NULL,
      source pg_catalog.bytea NOT NULL, id pg_catalog.bytea NOT NULL, reason pg_catalog.bytea NOT NULL, details pg_catalog.bytea NOT NULL, wal pg_catalog.bytea,
      PRIMARY KEY (owner, number), UNIQUE (name)
    );
` + webroles.RevokeSQL("walferry_state.version", "walferry_state.writers", "walferry_state.checkpoints", "walferry_state.dead_letters") + `  END IF;
END $walferry$;
`

func grantSQL(role string) string {
	return fmt.Sprintf("GRANT USAGE ON SCHEMA walferry_state TO %s; "+
		"GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walferry_state TO %[1]s;", pg.QuoteIdentifier(role))
}

// SQL implements state.Tables.
func (s Store) SQL() (create, grant string, elsewhere bool, err error) {
	cfg, err := s.Config()
	if err != nil {
		return "", "", false, err
	}
	return tablesSQL, grantSQL(cfg.User), s.Elsewhere, nil
}

// Prepare implements state.Store.
func (s Store) Prepare(ctx context.Context, _ string, did func(string)) error {
	l := s.link()
	defer l.Close()
	if err := l.create(ctx, nil, did); err != nil {
		return err
	}
	err := l.checkRights(ctx)
	if !errors.Is(err, errRights) || s.Admin == nil {
		return err
	}
	if err := l.script(ctx, grantSQL(l.role)); err != nil {
		return err
	}
	if s.Granted != nil {
		did = s.Granted
	}
	did("let role " + pg.QuoteIdentifier(l.role) + " use " + s.Place())
	return l.checkRights(ctx) // without the right to grant, GRANT only warns
}

// Exist implements state.Tables.
func (s Store) Exist(ctx context.Context) (bool, error) {
	l := s.link()
	defer l.Close()
	err := l.findTables(ctx)
	return err == nil, unlessMissing(err)
}

// Drop implements state.Tables.
func (s Store) Drop(ctx context.Context) error {
	l := s.link()
	defer l.Close()
	err := l.query(ctx, `with letters as (delete from walferry_state.dead_letters where owner = $1),
		writers as (delete from walferry_state.writers where owner = $1) select `+durably, []any{s.Key}, []any{nil}, nil)
	if err != nil {
		return unlessMissing(err)
	}
	err = l.script(ctx, `DO $$ BEGIN
		LOCK walferry_state.writers, walferry_state.checkpoints, walferry_state.dead_letters;
		IF NOT EXISTS (SELECT FROM walferry_state.checkpoints) AND NOT EXISTS (SELECT FROM walferry_state.dead_letters) THEN
			DROP TABLE walferry_state.version, walferry_state.writers, walferry_state.checkpoints, walferry_state.dead_letters;
			DROP SCHEMA walferry_state;
		END IF;
	END $$;`)
	if sqlState(err) == pgerrcode.InsufficientPrivilege {
		return l.explain(errNotOwner)
	}
	return err
}

// nameOf says which event l is. The position alone is not enough: a restored server uses positions again.
func (s Store) nameOf(l *state.Letter) []byte {
	sum := sha256.Sum256([]byte(s.Key + "\x00" + l.Position.String() + "\x00" + l.Where + "\x00" + l.ID))
	return sum[:]
}

func (s Store) link() *link {
	return &link{store: s, closed: make(chan struct{}), turn: make(chan struct{}, 1)}
}

// target returns where walferry's own role connects.
func (s Store) target(ctx context.Context) (pg.Target, error) {
	if !s.Elsewhere {
		return s.Server.Target(ctx)
	}
	cfg, err := s.Config()
	return s.Server.To(cfg), err
}

// Read implements state.Store.
func (s Store) Read(ctx context.Context) (state.Values, error) {
	l := s.link()
	defer l.Close()
	return l.read(ctx)
}

// List implements state.Shared.
func (s Store) List(ctx context.Context) (state.Values, error) {
	l := s.link()
	defer l.Close()
	var key string
	var value []byte
	values := state.Values{}
	err := l.query(ctx, listSQL, nil, []any{&key, &value}, func() { values[key] = value })
	return values, unlessMissing(err)
}

// ReadAgain implements state.Followed.
func (s Store) ReadAgain(ctx context.Context) (state.Values, error) {
	l, leave := s.Watch.join(s)
	defer leave()
	return l.read(ctx)
}

// Await implements state.Store. It fetches the values only if their signature has changed, and leaves out the index.
func (s Store) Await(ctx context.Context, done func(state.Values) bool) error {
	l, leave := s.Watch.join(s)
	defer leave()
	values, known := state.Values{}, ""
	for first := true; ; first = false {
		var err error
		if first || s.Watch.claim() {
			_, err = l.look(ctx)
		}
		now, changed, due := s.Watch.latest()
		if err == nil && now != known {
			known = now
			values, err = l.readBy(ctx, l.peek, &s.Watch.lastAwaited, false) // the look has found the primary
		}
		if err = unlessMissing(err); err != nil || done(values) {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-changed:
		case <-time.After(time.Until(due)):
		}
	}
}

// Acquire implements state.Store. The bridges of two Postgres clusters never fence each other.
func (s Store) Acquire(ctx context.Context, systemID string) (checkpoint.Store, error) {
	w := &writer{fence: fence{link: s.link(), job: "checkpoint " + systemID}}
	err := w.claim(ctx)
	if err == nil {
		err = w.countEarlier(ctx)
	}
	if err == nil {
		w.values, err = w.read(ctx)
	}
	if err != nil {
		w.Close()
		return nil, err
	}
	return w, nil
}
