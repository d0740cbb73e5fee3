package setup

import (
	"errors"
	"slices"
	"strings"
	"text/template"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// script is the SQL template that creates the role, outbox tables and publication for one database. It omits the slot: migration tools
// run in a transaction, and Postgres cannot create a slot in a transaction that has written data.
var script = template.Must(template.New("").Funcs(template.FuncMap{
	"literal": pg.QuoteLiteral, "identifier": pg.QuoteIdentifier,
	"tableSQL": streamedTableSQL, "lockSQL": lockSQL, "publicationSQL": publicationSQL, "addSQL": addSQL, "noteSQL": printedNoteSQL,
	"roleSQL": roleSQL, "readSQL": readSQL, "optional": optional, "externalSQL": externalSQL,
}).Parse(`{{$role := identifier .Conn.User}}{{$database := identifier .Conn.Database -}}
-- Database {{.Name}}: run this in database {{$database}} on {{.Conn.Host}}, or in a migration, as the owner of the outbox tables, who may create publications.
-- It may run again, and in a transaction. Then run ` + "`walferry init`" + `: it creates the slot and the first checkpoint.
{{if .Several}}\connect {{$database}}
{{end}}
-- The role of walferry. REPLICATION can read everything in the cluster: let pg_hba.conf admit this role from walferry's hosts only.
-- Its password belongs in no migration. Set it in psql, which sends only a hash:  \password {{$role}}
-- On Amazon RDS, use instead:  CREATE ROLE {{$role}} LOGIN; GRANT rds_replication TO {{$role}};
{{roleSQL .Database .Conn.User}}{{if eq .CatchUp.Mode "auto" -}}
-- For catch_up, as a superuser, on Postgres 15 and later:  GRANT SET ON PARAMETER temp_file_limit TO {{$role}};
{{end}}{{range $i, $t := .Tables}}{{$outbox := index $.Outbox $i}}
{{if $outbox.External}}{{externalSQL (index $.Published $i)}}{{else -}}
-- The default of {{(index $t.Columns 0).Name}} is a UUIDv7. On Postgres 18 and later, uuidv7() is the same and shorter.
-- If a publication covers all tables or this schema, create the table at its subscribers first.
{{tableSQL $t $outbox 140000}}{{end}}{{end}}
DO {{.PublicationBlock}};
{{range .Patterns}}
-- Each table of {{.Table}} must be published before its first row, and walferry needs SELECT on it for a recovery.
-- docs/guides/tenants.md has an event trigger that does both for future tables. For each table that it has not published, run:
-- ALTER PUBLICATION {{identifier $.Publication}} ADD TABLE ...; GRANT USAGE ON SCHEMA ... TO {{$role}}; GRANT SELECT ON ... TO {{$role}};
{{end}}{{with .Published}}
-- The commands that read the tables need SELECT: repair, find, replay and init --backfill.
{{range .}}{{optional (readSQL . $role)}}{{end}}
-- A service that writes events with a role of its own needs INSERT:
{{range .}}-- {{if ne .Schema "public"}}GRANT USAGE ON SCHEMA {{identifier .Schema}} TO your_service; {{end}}GRANT INSERT ON {{.}} TO your_service;
{{end}}{{end}}{{if (index .Messages 0).Prefix}}
-- Any role may write logical messages, and so events, unless this is revoked:
-- REVOKE EXECUTE ON FUNCTION pg_logical_emit_message(boolean, text, text) FROM PUBLIC;
-- REVOKE EXECUTE ON FUNCTION pg_logical_emit_message(boolean, text, bytea) FROM PUBLIC;
-- (Postgres 17 and later: both have a fourth parameter, boolean.)
{{end}}
`))

// publicationBlock is the part of script that creates or extends the publication.
var publicationBlock = template.Must(script.New("publication").Parse(`
DECLARE
  lock_timeout_before pg_catalog.text := pg_catalog.current_setting('lock_timeout');
BEGIN
{{with .Published}}  -- Rows that open transactions have written to a table before it is published would be lost: the lock waits for them.
  -- If it fails with a lock timeout, run all of this again. Others can write to the tables again after the COMMIT.
  {{lockSQL .}};
  PERFORM pg_catalog.set_config('lock_timeout', lock_timeout_before, true);
{{end}}  IF NOT EXISTS (SELECT FROM pg_catalog.pg_publication WHERE pubname OPERATOR(pg_catalog.=) {{literal .Publication}}) THEN
    {{publicationSQL .Publication .Published}};
  END IF;
{{range .Published}}  IF NOT EXISTS (SELECT FROM pg_catalog.pg_publication_tables WHERE pubname OPERATOR(pg_catalog.=) {{literal $.Publication}}
      AND schemaname OPERATOR(pg_catalog.=) {{literal .Schema}} AND tablename OPERATOR(pg_catalog.=) {{literal .Name}}) THEN
    {{addSQL $.Publication .}};
  END IF;
{{end}}  -- This note makes a walferry with an older configuration wait at the first row of an added table.
  IF (SELECT pg_catalog.pg_has_role(pubowner, 'USAGE') FROM pg_catalog.pg_publication WHERE pubname OPERATOR(pg_catalog.=) {{literal .Publication}}) THEN
    {{noteSQL .Database}};
  END IF;
END `))

// Script returns SQL, for psql or a migration, that creates the same Postgres objects as Run except the slot. walferry's role gets
// LOGIN, REPLICATION and SELECT on the tables, and with the option keep also DELETE.
// The script is safe to rerun, even if some of the objects already exist. That of one database also runs in a database of another name, and as a
// role that may not create roles. Unless subscribersReady is true, it adds none of walferry's schemas to somebody else's publication.
func Script(cfg *config.Config, databases []config.Database, subscribersReady bool) (string, error) {
	guard := scriptGuard{subscribersReady: subscribersReady, entries: cfg.Databases}
	sources, err := sourcesSQL(databases, guard)
	if err != nil {
		return "", err
	}
	states, err := statesSQL(cfg, databases, guard)
	return sources + states, err
}

func sourcesSQL(databases []config.Database, guard scriptGuard) (string, error) {
	var b strings.Builder
	for _, db := range databases {
		conn, err := db.ConnConfig()
		if err != nil {
			return "", err
		}
		if conn.User == "" || conn.Database == "" {
			return "", errors.New("database " + db.Name + ": the DSN names no user or no database")
		}
		if names := conn.User + conn.Database + conn.Host; quote.Text(names) != names { // a line break would end a comment of the script
			return "", errors.New("database " + db.Name + ": the DSN has a control character in its user, database or host")
		}
		if db.Polls() {
			b.WriteString(polledSQL(db, conn, len(databases) > 1, guard) + upkeepSQL(db, conn.User) + readersSQL(db, conn, guard))
			continue
		}
		tables, published := database.Settings{Database: db}.Tables()
		data := struct {
			config.Database
			Conn             *pgx.ConnConfig
			Several          bool
			Tables           []decode.Table
			Published        []replication.Table
			PublicationBlock string
		}{Database: db, Conn: conn, Several: len(databases) > 1, Tables: tables, Published: published}
		var block strings.Builder
		if err := publicationBlock.Execute(&block, data); err != nil {
			return "", err
		}
		data.PublicationBlock = dollarQuote(block.String())
		if err := script.Execute(&b, data); err != nil {
			return "", err
		}
		b.WriteString(upkeepSQL(db, conn.User) + readersSQL(db, conn, guard))
	}
	return b.String(), nil
}

// readSQL lets a role, whose name is quoted, read a table.
func readSQL(t replication.Table, role string) string {
	if t.Schema == "public" {
		return "GRANT SELECT ON " + t.String() + " TO " + role + ";"
	}
	return grantSQL("SELECT", t, role) + ";"
}

// readersSQL is the part of SQL that registers a database as a reader of its tables. A database of another name may have another slot, and an
// entry that nobody uses would keep all rows there.
func readersSQL(db config.Database, conn *pgx.ConnConfig, guard scriptGuard) string {
	if !hasTables(db) {
		return ""
	}
	register := "IF pg_catalog.current_database() OPERATOR(pg_catalog.=) " + pg.QuoteLiteral(conn.Database) +
		" THEN\n" + readers.RegisterSQL(&db) + "END IF;"
	return "-- The readers of each outbox table. A row is deleted only when all of them have passed it.\n" +
		guard.wrap(db, listTables, "WARNING", readers.SchemaSQL+optional(readers.GrantSQL(conn.User))+optional(register)) + "\n"
}

// statesSQL returns the script that follows that of SQL if the state is kept in tables, and else "".
func statesSQL(cfg *config.Config, databases []config.Database, guard scriptGuard) (all string, err error) {
	var elsewhere []config.State // databases with the same state.dsn share the tables
	for _, db := range databases {
		o := wiring.Process{}.OpenEntry(cfg, db, zerolog.Nop())
		sql, err := stateSQL(o, guard)
		switch {
		case err != nil:
			return "", err
		case sql == "" || slices.Contains(elsewhere, o.State):
			continue
		case o.State.Elsewhere():
			elsewhere = append(elsewhere, o.State)
		case len(databases) > 1:
			conn, err := db.ConnConfig()
			if err != nil {
				return "", err
			}
			all += `\connect ` + pg.QuoteIdentifier(conn.Database) + "\n"
		}
		all += sql
	}
	return all, nil
}

func stateSQL(db database.DB, guard scriptGuard) (string, error) {
	tables, ok := db.Store.(state.Tables)
	if !ok {
		return "", nil
	}
	create, grant, elsewhere, err := tables.SQL()
	create = guard.wrap(db.Database, stateTables, "EXCEPTION", create)
	if elsewhere {
		return comment("If the role of state.dsn may not create a schema, run this in the database of state.dsn:\n" + create + grant), err
	}
	return "-- Checkpoints and dead letters.\n" + create + optional(grant), err
}
