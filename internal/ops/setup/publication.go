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

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// publicationSQL returns the statement that creates an insert-only publication for the tables. Rows of a partitioned table are published
// under the root table's name.
func publicationSQL(name string, tables []replication.Table) string {
	sql := "CREATE PUBLICATION " + replication.QuoteIdentifier(name)
	if len(tables) > 0 {
		sql += " FOR TABLE " + list(tables)
	}
	return sql + " WITH (publish = 'insert', publish_via_partition_root = true)"
}

func addSQL(publication string, t replication.Table) string {
	return fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE %s", replication.QuoteIdentifier(publication), t)
}

func list(tables []replication.Table) string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.String()
	}
	return strings.Join(names, ", ")
}

// lockSQL returns SQL, for use in a transaction, that locks the tables against writes. It times out after a second, because new writers wait too.
//
// A walsender filters each row by the catalog as it was when the row was written. So it omits rows written before their table joined the
// publication, even if they commit later. Minor releases before May 2025 (14.18, 15.13, 16.9, 17.5) then also omit every later row of
// that table, until the walsender exits.
func lockSQL(tables []replication.Table) string {
	return "SET LOCAL lock_timeout = '1s'; LOCK TABLE " + list(tables) + " IN SHARE ROW EXCLUSIVE MODE"
}

// ensurePublication creates the publication, or adds the tables that it lacks.
func (s *setup) ensurePublication(ctx context.Context) error {
	name := s.Database.Publication
	quoted := replication.QuoteIdentifier(name)
	exists, err := s.hasPublication(ctx)
	if err != nil {
		return err
	}
	if !exists {
		sql := publicationSQL(name, s.tables) + "; COMMENT ON PUBLICATION " + quoted + " IS " + replication.QuoteLiteral(database.CreatedByInit)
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
	for _, t := range s.added { // a bridge with an older configuration must find the note at the table's first row
		if err := s.publish(ctx, note+addSQL(name, t), []replication.Table{t}); err != nil {
			return s.explainPublish(ctx, fmt.Errorf("add %s to publication %q: %w", t, name, err), []replication.Table{t},
				"only the owner of publication "+quoted+" can add a table to it")
		}
		s.did(fmt.Sprintf("added %s to publication %s", t, quoted))
	}
	return s.noteSources(ctx)
}

func (s *setup) hasPublication(ctx context.Context) (bool, error) {
	name := s.Database.Publication
	return s.ask(ctx, "publication "+replication.QuoteIdentifier(name),
		`/* walferry:exists */ select exists(select from pg_catalog.pg_publication where pubname = $1)`, name)
}

// explainPublish adds a hint to a permission error from CREATE or ALTER PUBLICATION. ifOwner is the hint for a role that owns the tables.
func (s *setup) explainPublish(ctx context.Context, err error, tables []replication.Table, ifOwner string) error {
	for _, t := range tables {
		if owned, askErr := s.owns(ctx, t); askErr == nil && !owned {
			return s.explain(err, "only the owner of "+t.String()+" can publish it: have the owner run what `walferry init --print` prints")
		}
	}
	return s.explain(err, ifOwner)
}

func (s *setup) grantCreateSQL() string {
	return "GRANT CREATE ON DATABASE " + replication.QuoteIdentifier(s.server.Database) + " TO " + s.ownerRole()
}

// lockPause is the delay between attempts to lock the outbox tables. It lets the writers that the last attempt blocked proceed.
const lockPause = 2 * time.Second

// publish runs sql, which adds the tables to a publication, while the tables are locked against writes. If the database has no slot yet,
// no lock is needed: a new slot starts after all transactions that were open at its creation.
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
