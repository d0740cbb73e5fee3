package setup

import (
	"strings"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// optional returns a statement that runs sql, but only warns if a role is missing or Postgres refuses it. So an administrator's script also runs as
// an application's migration. It is for roles and rights, whose absence `walferry init` reports.
func optional(sql string) string {
	return do(strings.TrimSpace(sql) + "\nEXCEPTION WHEN insufficient_privilege OR undefined_object THEN\n" +
		"  RAISE WARNING USING MESSAGE = SQLERRM, HINT = 'This step is left to walferry init with --admin-dsn.';")
}

// roleSQL creates walferry's role if it is missing, and lets it connect to the database in which the script runs.
func roleSQL(db config.Database, user string) string {
	role := pg.QuoteIdentifier(user)
	create := "CREATE ROLE " + role + " LOGIN"
	if db.Slot != "" {
		create += " REPLICATION"
	}
	sql := optional("IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) " +
		pg.QuoteLiteral(user) + ") THEN\n  " + create + ";\nEND IF;")
	sql += optional("EXECUTE pg_catalog.concat('GRANT CONNECT ON DATABASE ', pg_catalog.quote_ident(pg_catalog.current_database()), " +
		pg.QuoteLiteral(" TO "+role) + ");")
	if db.AWSIAM {
		sql += optional("GRANT rds_iam TO " + role + ";")
	}
	return sql
}

// comment returns text as lines of an SQL comment.
func comment(text string) string {
	return "-- " + strings.NewReplacer("\n", "\n-- ", "\r", "\r-- ").Replace(strings.TrimSpace(text)) + "\n"
}

// externalSQL stands in a script for the statement that would create a table with the option external.
func externalSQL(t replication.Table) string {
	return comment("Table " + t.String() + " is external. An earlier migration must have created it.")
}
