package pgstate

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgerrcode"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/webroles"
)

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

// create creates the tables if they are missing. check, if not nil, may refuse that.
func (l *link) create(ctx context.Context, check func(context.Context) error, did func(string)) error {
	if err := l.findTables(ctx); !errors.Is(err, errNoTables) {
		return err
	}
	if check != nil {
		if err := l.use(ctx, check); err != nil {
			return err
		}
	}
	err := l.script(ctx, tablesSQL)
	if sqlState(err) == pgerrcode.InsufficientPrivilege {
		return l.explain(fmt.Errorf("%w, and cannot be created: %w", errNoTables, errors.Unwrap(err)))
	}
	if err == nil {
		did("created the tables of " + l.store.Place())
	}
	return err
}

// refusePublished fails if the tables would stop somebody's subscribers. Only Prepare creates them then, because its callers ask a person.
func (l *link) refusePublished(ctx context.Context) error {
	publications, err := l.store.ForeignPublications(ctx, l.conn, "walferry_state")
	if len(publications) > 0 {
		return fmt.Errorf("%w, and %w: %s", errNoTables, errForeign, strings.Join(publications, ", "))
	}
	return err
}

// checkRights fails unless walferry's own role may write to the tables.
func (l *link) checkRights(ctx context.Context) error {
	var may bool
	err := l.query(ctx, `select has_schema_privilege($1::name, 'walferry_state', 'USAGE')
			and has_table_privilege($1::name, 'walferry_state.version', 'SELECT') and bool_and(has_table_privilege($1::name, 'walferry_state.' || t, p))
		from unnest('{writers,checkpoints,dead_letters}'::text[]) t, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p`, []any{l.role}, []any{&may}, nil)
	if err == nil && !may {
		return l.explain(errRights)
	}
	return err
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
