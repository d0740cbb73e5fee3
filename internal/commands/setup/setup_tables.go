package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/webroles"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wiring/deployment"
	"github.com/walferry/walferry/replication"
)

func (s *setup) ensureReplicationRole(ctx context.Context) error { return s.ensureRole(ctx, true) }

// ensureTables creates the outbox tables and the publication if they are
// missing, and then validates the publication.
func (s *setup) ensureTables(ctx context.Context) (err error) {
	if s.resolved, err = s.DB.ResolveAll(ctx, s.owner); err != nil {
		return err
	}
	tables, published := s.DB.Tables()
	s.tables = published
	for i, t := range tables {
		if err := s.ensureTable(ctx, t, s.DB.Database.Outbox[i]); err != nil {
			return err
		}
	}
	if err := s.ensurePublication(ctx); err != nil {
		return err
	}
	if len(s.DB.Database.Patterns) > 0 && (s.slot == nil || len(s.added) > 0) {
		s.did("note: a future table that matches a pattern must be published before its first row: docs/guides/tenants.md has an event trigger for that")
	}
	return s.checkPublication(ctx)
}

func (s *setup) ensureTable(ctx context.Context, t decode.Table, outbox config.Outbox) error {
	name := database.Published(t).String()
	exists, err := s.hasTable(ctx, database.Published(t))
	switch {
	case err != nil:
		return err
	case exists, s.DB.Matches[outbox.Table].OID != 0:
		// A match that has just been dropped is not created again.
		s.detail("table " + name + " exists")
		return nil
	}
	if err := s.checkNewTable(ctx, database.Published(t)); err != nil {
		return err
	}
	revoked, err := webroles.Create(ctx, s.owner, name, tableSQL(t, outbox, s.server.Version))
	if err != nil {
		schema := pg.QuoteIdentifier(t.Schema)
		return s.explain(fmt.Errorf("create table %s: %w", name, err), "GRANT USAGE, CREATE ON SCHEMA "+schema+" TO "+s.ownerRole())
	}
	s.did("created table " + name)
	s.sayRevoked(name, revoked)
	s.newTable = true
	return nil
}

func (s *setup) checkPublication(ctx context.Context) (err error) {
	if err := s.resolved.CheckFit(ctx, s.owner); err != nil {
		return err
	}
	for _, name := range s.resolved.Incomplete() {
		s.did("warning: " + s.DB.Matches[name].Incomplete.Error())
	}
	s.publication, err = s.DB.CheckPublication(ctx, s.owner, s.tables)
	return err
}

// ensurePublication creates the publication, or adds the tables that it lacks.
func (s *setup) ensurePublication(ctx context.Context) error {
	name := s.DB.Database.Publication
	quoted := pg.QuoteIdentifier(name)
	exists, err := s.hasPublication(ctx)
	if err != nil {
		return err
	}
	if !exists {
		sql := publicationSQL(name, s.tables) + "; COMMENT ON PUBLICATION " + quoted + " IS " + pg.QuoteLiteral(database.CreatedByInit)
		if err := s.publish(ctx, sql, s.tables); err != nil {
			return s.explainPublish(ctx, fmt.Errorf("create publication %q: %w", name, err), s.tables, s.grantCreateSQL())
		}
		s.did("created publication " + quoted)
		s.added, s.newPublication = s.tables, true
		return s.noteSources(ctx)
	}
	s.detail("publication " + quoted + " exists")
	if s.added, err = replication.Unpublished(ctx, s.owner, name, s.tables); err != nil {
		return err
	}
	note, err := s.noteSQL(ctx)
	if err != nil {
		return err
	}
	// A bridge with an older configuration must find the note at the table's
	// first row.
	for _, t := range s.added {
		if err := s.publish(ctx, note+addSQL(name, t), []replication.Table{t}); err != nil {
			return s.explainPublish(ctx, fmt.Errorf("add %s to publication %q: %w", t, name, err), []replication.Table{t},
				"only the owner of publication "+quoted+" can add a table to it")
		}
		s.did(fmt.Sprintf("added %s to publication %s", t, quoted))
	}
	return s.noteSources(ctx)
}

func (s *setup) hasPublication(ctx context.Context) (bool, error) {
	name := s.DB.Database.Publication
	return s.ask(ctx, "publication "+pg.QuoteIdentifier(name),
		`/* walferry:exists */ select exists(select from pg_catalog.pg_publication where pubname = $1)`, name)
}

// tryPublication is ensurePublication within the open transaction, and without
// blocking writers.
func (s *setup) tryPublication(ctx context.Context) error {
	name := s.DB.Database.Publication
	exists, err := s.hasPublication(ctx)
	if err != nil {
		return err
	}
	if !exists {
		return searchpath.Exec(ctx, s.owner, publicationSQL(name, s.tables))
	}
	missing, err := replication.Unpublished(ctx, s.owner, name, s.tables)
	for i := 0; i < len(missing) && err == nil; i++ {
		err = searchpath.Exec(ctx, s.owner, addSQL(name, missing[i]))
	}
	return err
}

// publish runs sql, which adds the tables to a publication, while the tables
// are locked against writes. If the database has no slot yet, no lock is
// needed: a new slot starts after all transactions that were open at its
// creation.
func (s *setup) publish(ctx context.Context, sql string, tables []replication.Table) error {
	slots, err := s.ask(ctx, "slots", `/* walferry:exists */ select exists(select from pg_catalog.pg_replication_slots where database = current_database())`)
	if err != nil {
		return err
	}
	for waits := false; ; waits = true {
		err := pgx.BeginFunc(ctx, s.owner, func(tx pgx.Tx) error {
			if slots && len(tables) > 0 {
				if _, err := tx.Exec(ctx, lockSQL(tables)); err != nil {
					return err
				}
			}
			return searchpath.Exec(ctx, s.owner, sql)
		})
		refused, ok := errors.AsType[*pgconn.PgError](err)
		busy := ok && slices.Contains([]string{pgerrcode.LockNotAvailable, pgerrcode.DeadlockDetected}, refused.Code)
		if !busy && ctx.Err() == nil {
			return err
		}
		if !waits && busy {
			s.did("waits for the transactions that have written to " + list(tables))
		}
		select {
		case <-ctx.Done():
			return replication.OpenTransactionsError("%s was not published in time: it waits for transactions that have written to it", list(tables))
		case <-time.After(lockPause):
		}
	}
}

// explainPublish adds a hint to a permission error from CREATE or ALTER
// PUBLICATION. ifOwner is the hint for a role that owns the tables.
func (s *setup) explainPublish(ctx context.Context, err error, tables []replication.Table, ifOwner string) error {
	for _, t := range tables {
		if unlogged := replication.CheckLogged(ctx, s.owner, t); match.Of[*hint.Error](unlogged) {
			return unlogged
		}
		if owned, askErr := s.owns(ctx, t); askErr == nil && !owned {
			return s.explain(err, "only the owner of "+t.String()+" can publish it: have the owner run what `walferry init --print` prints")
		}
	}
	return s.explain(err, ifOwner)
}

func (s *setup) grantCreateSQL() string {
	return "GRANT CREATE ON DATABASE " + pg.QuoteIdentifier(s.server.Database) + " TO " + s.ownerRole()
}

// noteSources writes the tables and the prefixes of logical messages into lines
// of the publication's comment, if the role may. Nothing else in Postgres shows
// what walferry reads, and Writer.Check of the package outbox looks for these
// lines. So does a bridge before it skips the rows of a table.
func (s *setup) noteSources(ctx context.Context) error {
	sql, err := s.noteSQL(ctx)
	if err != nil || sql == "" {
		return err
	}
	if err := searchpath.Exec(ctx, s.owner, sql); err != nil {
		return fmt.Errorf("note the sources of events in the comment of publication %q: %w", s.DB.Database.Publication, err)
	}
	return nil
}

// noteSQL returns the statement of noteSources, or "" if the comment is up to
// date or the role may not change it.
func (s *setup) noteSQL(ctx context.Context) (string, error) {
	var comment string
	var owned bool
	name := pg.QuoteIdentifier(s.DB.Database.Publication)
	err := s.owner.QueryRow(ctx, `/* walferry:comment */ select coalesce(obj_description(oid, 'pg_publication'), ''),
		pg_has_role(pubowner, 'USAGE') and current_setting('transaction_read_only') = 'off'
		from pg_catalog.pg_publication where pubname = $1`, s.DB.Database.Publication).Scan(&comment, &owned)
	if err != nil {
		return "", fmt.Errorf("read the comment of publication %s: %w", name, err)
	}
	stateLabel := deployment.StateLabel(s.DB.Database.Slot)
	lines := slices.DeleteFunc(strings.Split(comment, "\n"), func(line string) bool {
		return comment == "" || strings.HasPrefix(line, readers.NoteLabel(s.DB.Database.Slot)) || strings.HasPrefix(line, stateLabel)
	})
	if _, inPostgres := s.DB.Store.(state.Tables); s.DB.Store != nil && !inPostgres && s.DB.CommandStore == nil {
		lines = append(lines, stateLabel+config.SinkKey(s.DB.Sink))
	}
	noted := strings.Join(append(lines, notesOf(s.DB.Database)...), "\n")
	if !owned || noted == comment {
		return "", nil
	}
	return "COMMENT ON PUBLICATION " + name + " IS " + pg.QuoteLiteral(noted) + ";", nil
}

// grantSelect lets walferry's role read the outbox tables, which
// `walferry repair` needs. REPLICATION already shows it every new row. Events
// flow without that right, so a failure is only a warning. Without --admin-dsn
// it does nothing.
func (s *setup) grantSelect(ctx context.Context) error {
	if s.DB.Admin == nil {
		return nil
	}
	for _, t := range s.tables {
		before, err := s.mayRead(ctx, t)
		if err != nil {
			return err
		}
		if before {
			continue
		}
		sql := grantSQL("SELECT", t, s.role)
		// Only the catalog tells: without a grant option, Postgres may just
		// warn.
		_ = searchpath.Exec(ctx, s.owner, sql)
		switch granted, err := s.mayRead(ctx, t); {
		case err != nil:
			return err
		case granted:
			s.granted(fmt.Sprintf("let role %s read table %s", s.role, t))
		default:
			s.did(fmt.Sprintf("warning: role %s cannot read table %s, which `walferry repair` needs (hint: as the owner of the table: %s)", s.role, t, sql))
		}
	}
	return nil
}

func (s *setup) mayRead(ctx context.Context, t replication.Table) (bool, error) {
	return s.ask(ctx, "the permissions on table "+t.String(), `/* walferry:role */ select has_schema_privilege($3::name, n.oid, 'USAGE')
		and has_table_privilege($3::name, c.oid, 'SELECT') from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = relnamespace
		where `+table.Named("$1", "$2"), t.Schema, t.Name, s.conn.Config().User)
}
