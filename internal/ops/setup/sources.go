package setup

import (
	"context"
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

// checkSources fails before a table is created in the place of one that was renamed, or beside one that is spelled otherwise.
// It also fails if an external table is missing.
func (s *setup) checkSources(ctx context.Context) error {
	unmatched, _, err := database.CheckSources(ctx, s.DB, s.owner, s.server.SystemID)
	if err != nil {
		return err
	}
	for _, pattern := range unmatched {
		s.did("warning: no table matches the pattern " + pattern)
	}
	return s.checkMigrated(ctx)
}

// checkMigrated fails if an external table is missing. It runs before anything is created, because a migration tool may expect an empty database.
func (s *target) checkMigrated(ctx context.Context) error { return s.CheckMigrated(ctx, s.owner) }

// checkNewTable fails if a table that is to be created cannot be what the user meant. Without a store, nothing remembers a table that was
// renamed. So any table that the publication lists with the same columns may be that.
func (s *target) checkNewTable(ctx context.Context, t replication.Table) error {
	if err := s.checkMigrated(ctx); err != nil {
		return err
	}
	if strings.Contains(t.Schema+t.Name, `"`) {
		return hint.Errorf("in outbox, write the name without quotes", "table %s.%s does not exist, and would be created with the quotes in its name", t.Schema, t.Name)
	}
	if s.Store != nil {
		return nil
	}
	var alike []string
	err := s.owner.QueryRow(ctx, `/* walferry:alike */ select array_agg(nspname || '.' || relname order by c.oid) from pg_catalog.pg_publication p
		join pg_catalog.pg_publication_rel on prpubid = p.oid join pg_catalog.pg_class c on c.oid = prrelid join pg_catalog.pg_namespace s on s.oid = relnamespace
		where pubname = $1 and not puballtables
			and $2::text[] <@ array(select attname::text from pg_catalog.pg_attribute where attrelid = c.oid)`, s.Database.Publication, t.Columns).Scan(&alike)
	if err != nil {
		return fmt.Errorf("read the tables of publication %q: %w", s.Database.Publication, err)
	}
	sources := s.Sources()
	for _, name := range alike {
		if sources.Unlisted(name) {
			return hint.Errorf("if the table was renamed, correct outbox.table. Otherwise add "+name+" to outbox, or to ignore.tables",
				"table %s does not exist, and the publication has %s, which has its columns and is not in outbox", t, name)
		}
	}
	return nil
}
