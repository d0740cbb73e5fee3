// Package webroles knows the roles with which Supabase, Neon and PostgREST serve HTTP clients.
// Default privileges often give them each new table.
package webroles

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// NamesSQL is an array of their names.
const NamesSQL = `'{anon,anonymous,authenticated,web_anon}'::pg_catalog.name[]`

// RevokeSQL returns a block of PL/pgSQL that closes new tables of one schema to these roles. Their names are quoted.
// If such a role exists, PUBLIC loses its rights too. Other roles keep theirs.
func RevokeSQL(tables ...string) string {
	return fmt.Sprintf(`-- Web clients of Supabase and PostgREST get no default privileges.
DECLARE
  grantees pg_catalog.text;
  tables pg_catalog.text := %s;
BEGIN
  %s;
  IF grantees IS NOT NULL THEN
    EXECUTE pg_catalog.concat('REVOKE ALL ON ', tables, ' FROM ', grantees);
    PERFORM pg_catalog.set_config('walferry.revoked', grantees, true);
    RAISE NOTICE USING MESSAGE = pg_catalog.concat('revoked the default privileges of ', grantees, ' on ', tables);
  END IF;
END;
`, pg.QuoteLiteral(strings.Join(tables, ", ")), granteesSQL(tables[0], " INTO grantees"))
}

// granteesSQL selects the roles that must lose their rights on a table, or NULL. into follows the select list.
func granteesSQL(table, into string) string {
	return fmt.Sprintf(`SELECT pg_catalog.string_agg(DISTINCT CASE WHEN grantee OPERATOR(pg_catalog.=) r.oid THEN rolname ELSE 'PUBLIC' END, ', ')%s
    FROM pg_catalog.pg_class c, pg_catalog.aclexplode(relacl), pg_catalog.pg_roles r
    WHERE c.oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass(%s) AND rolname OPERATOR(pg_catalog.=) ANY (%s)
      AND grantee OPERATOR(pg_catalog.=) ANY (ARRAY[r.oid, 0]) AND grantee OPERATOR(pg_catalog.<>) relowner`,
		into, pg.QuoteLiteral(table), NamesSQL)
}

// Create runs create, and closes the new table as RevokeSQL does, but without PL/pgSQL.
// It returns the roles that have lost their rights, or "".
func Create(ctx context.Context, conn *pgx.Conn, table, create string) (revoked string, err error) {
	err = pgx.BeginFunc(ctx, conn, func(pgx.Tx) error {
		if err := searchpath.Exec(ctx, conn, create); err != nil {
			return err
		}
		err := conn.QueryRow(ctx, "select coalesce(("+granteesSQL(table, "")+"), '')").Scan(&revoked)
		if err != nil || revoked == "" {
			return err
		}
		return searchpath.Exec(ctx, conn, "REVOKE ALL ON "+table+" FROM "+revoked)
	})
	return revoked, err
}

// Exec is searchpath.Exec. It also returns the roles from which a RevokeSQL in sql has taken rights, or "".
func Exec(ctx context.Context, conn *pgx.Conn, sql string) (revoked string, err error) {
	const readSQL = ";select pg_catalog.current_setting('walferry.revoked', true)"
	results, err := conn.PgConn().Exec(ctx, searchpath.WithRole(conn, sql)+readSQL).ReadAll()
	if err != nil {
		return "", err
	}
	return string(results[len(results)-1].Rows[0][0]), nil
}
