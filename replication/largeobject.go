package replication

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/prepared"
)

// largeObjectsSQL finds the columns of type oid. A domain, such as lo, has the output function of its base type.
const largeObjectsSQL = `/* walferry:storage */ select n::int - 1, attname::text from unnest($1::name[], $2::name[]) with ordinality as w(schema, name, n)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name
	join pg_catalog.pg_attribute on attrelid = c.oid and attnum > 0 join pg_catalog.pg_type t on t.oid = atttypid
	where typoutput = 'pg_catalog.oidout'::regproc order by n, attnum`

// inspectLargeObjects returns a problem for each needed column whose content is stored as a large object.
func inspectLargeObjects(ctx context.Context, conn *pgx.Conn, tables []Table) (problems []error, err error) {
	var i int
	var column string
	schemas, names := split(tables)
	rows, _ := prepared.Query(ctx, conn, largeObjectsSQL, schemas, names) // ForEachRow returns any query error
	_, err = pgx.ForEachRow(rows, []any{&i, &column}, func() error {
		if slices.Contains(tables[i].Columns, column) {
			problems = append(problems, LargeObjectError(tables[i], column))
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the types of the outbox tables' columns: %w", err)
	}
	return problems, nil
}

// LargeObjectError returns the error for a published column of type oid.
func LargeObjectError(t Table, column string) error {
	return hint.Errorf(fmt.Sprintf("ALTER TABLE %s ALTER COLUMN %s TYPE text USING convert_from(lo_get(%[2]s), 'UTF8'); "+
		"-- when the service writes text (in JPA: without @Lob). For bytes: TYPE bytea USING lo_get(%[2]s). If you mean the number: TYPE bigint", t, pg.QuoteIdentifier(column)),
		"column %q of %s has the type oid: the slot sends only the number of a large object, never its content", column, t)
}
