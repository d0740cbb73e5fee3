package setup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/source/history"
)

// checkEdit fails if the configuration is refused, and reports the steps that it needs. It must precede all changes.
func (s *target) checkEdit(ctx context.Context) error {
	differences, err := database.CompareOn(ctx, s.DB, s.owner)
	if err := cmp.Or(err, differences.InitErr(s.DB.AcceptGap)); err != nil {
		return err
	}
	for _, d := range differences.With(edit.NeedsStep) {
		s.did(d.Sentence())
	}
	return nil
}

// namesakesSQL returns each of the tables $1 that does not exist, together with each table of its name in another schema.
const namesakesSQL = `/* walferry:namesakes */ select wanted, nspname || '.' || relname
	from unnest($1::text[]) as wanted, pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	where relname = split_part(wanted, '.', 2) and relkind in ('r', 'p') and relpersistence <> 't' and not relispartition
		and nspname not in ('pg_catalog', 'information_schema')
		and wanted not in (select nspname || '.' || relname from pg_catalog.pg_class join pg_catalog.pg_namespace n on n.oid = relnamespace)
	order by 1, 2`

// checkNamesakes fails before a table is created while the application may write to one of the same name in another schema, as it does with a
// search_path. It checks only the default schema, because a file that names another schema has chosen it.
func (s *target) checkNamesakes(ctx context.Context) error {
	wanted := []string{}
	for _, t := range s.DB.Database.Outbox {
		if strings.HasPrefix(t.Table, "public.") {
			wanted = append(wanted, t.Table)
		}
	}
	rows, _ := s.owner.Query(ctx, namesakesSQL, wanted) // CollectRows returns the error
	pairs, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Missing, Namesake string }])
	if err != nil {
		return fmt.Errorf("look for the outbox tables in other schemas: %w", err)
	}
	if len(pairs) == 0 {
		return nil
	}
	files := []*history.Config{s.DB.Sources()}
	for _, other := range s.DB.Neighbours() {
		files = append(files, database.Settings{Database: other}.Sources())
	}
	for _, p := range pairs {
		inFile := slices.ContainsFunc(files, func(c *history.Config) bool { return !c.Unlisted(p.Namesake) })
		if inFile {
			continue
		}
		return hint.Errorf("if that is the outbox, name it in outbox.table, or write a new file with "+quote.Command("--table %s. ", p.Namesake)+
			"To have both tables, first run the SQL of `walferry init --print`", "table %s does not exist, but table %s does", p.Missing, p.Namesake)
	}
	return nil
}
