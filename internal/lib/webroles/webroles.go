// Package webroles knows the roles with which Supabase and PostgREST serve HTTP clients.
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
const NamesSQL = `'{anon,authenticated,web_anon}'::pg_catalog.name[]`

// RevokeSQL returns a block of PL/pgSQL that closes new tables of one schema to these roles. Their names are quoted.
// If such a role exists, PUBLIC loses its rights too. Other roles keep theirs.
func RevokeSQL(tables ...string) string {
	return fmt.Sprintf(`-- Web clients of Supabase and PostgREST get no default privileges.
DECLARE
  grantees pg_catalog.text;
  tables pg_catalog.text := %s;
BEGIN
  SELECT pg_catalog.string_agg(DISTINCT CASE WHEN grantee OPERATOR(pg_catalog.=) r.oid THEN rolname ELSE 'PUBLIC' END, ', ') INTO grantees
    FROM pg_catalog.pg_class c, pg_catalog.aclexplode(relacl), pg_catalog.pg_roles r
    WHERE c.oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass(%s) AND rolname OPERATOR(pg_catalog.=) ANY (%s)
      AND grantee OPERATOR(pg_catalog.=) ANY (ARRAY[r.oid, 0]) AND grantee OPERATOR(pg_catalog.<>) relowner;
  IF grantees IS NOT NULL THEN
    EXECUTE pg_catalog.concat('REVOKE ALL ON ', tables, ' FROM ', grantees);
    PERFORM pg_catalog.set_config('walferry.revoked', grantees, true);
    RAISE NOTICE USING MESSAGE = pg_catalog.concat('revoked the default privileges of ', grantees, ' on ', tables);
  END IF;
END;
`, pg.QuoteLiteral(strings.Join(tables, ", ")), pg.QuoteLiteral(tables[0]), NamesSQL)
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
