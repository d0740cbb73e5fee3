package move

import (
	"bytes"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// ownTables selects the tables of the application and of walferry, with each parent before its partitions.
const ownTables = `WITH tables AS (
	SELECT c.*, format('%I.%I', nspname, relname) AS name FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE relkind IN ('r', 'p') AND nspname !~ '^(pg_|information_schema)' ORDER BY relispartition, c.oid) `

// schemaQueries return the statements that create a database's objects. They know only what these tests and walferry create.
var schemaQueries = []string{
	`SELECT format('CREATE SCHEMA %I', nspname) FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema|public$)'`,

	`SELECT format('CREATE SEQUENCE %I.%I START %s', schemaname, sequencename, coalesce(last_value + 1, 1)) FROM pg_sequences`,

	ownTables + `SELECT format('CREATE TABLE %s (%s) %s', name, (
			SELECT string_agg(format('%I %s %s %s', attname, format_type(atttypid, atttypmod), CASE WHEN attnotnull THEN 'NOT NULL' END,
				'DEFAULT ' || CASE WHEN attidentity = '' THEN pg_get_expr(adbin, adrelid)
					ELSE format('nextval(%L)', pg_get_serial_sequence(name, attname)) END), ', ' ORDER BY attnum)
			FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
			WHERE attrelid = tables.oid AND attnum > 0 AND NOT attisdropped),
		'PARTITION BY ' || pg_get_partkeydef(oid)) FROM tables`,

	ownTables + `SELECT format('ALTER TABLE %s ATTACH PARTITION %s %s', inhparent::regclass, name, pg_get_expr(relpartbound, oid))
		FROM tables JOIN pg_inherits ON inhrelid = oid WHERE relispartition`,

	ownTables + `SELECT format('ALTER TABLE %s ADD CONSTRAINT %I %s', name, conname, pg_get_constraintdef(k.oid))
		FROM tables JOIN pg_constraint k ON conrelid = tables.oid WHERE contype IN ('p', 'u', 'c') AND conislocal AND conparentid = 0`,

	ownTables + `SELECT replace(pg_get_indexdef(indexrelid), ' ON ONLY ', ' ON ') FROM tables JOIN pg_index ON indrelid = oid
		WHERE NOT relispartition AND indexrelid NOT IN (SELECT conindid FROM pg_constraint)`,

	`SELECT format('CREATE PUBLICATION %I %s WITH (publish = %L, publish_via_partition_root = %L)', pubname,
		CASE WHEN puballtables THEN 'FOR ALL TABLES' END, concat_ws(', ', CASE WHEN pubinsert THEN 'insert' END, CASE WHEN pubupdate THEN 'update' END,
			CASE WHEN pubdelete THEN 'delete' END, CASE WHEN pubtruncate THEN 'truncate' END), pubviaroot::text) FROM pg_publication`,

	`SELECT format('ALTER PUBLICATION %I ADD TABLE %s', pubname, prrelid::regclass)
		FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid`,

	`SELECT format('ALTER PUBLICATION %I ADD TABLES IN SCHEMA %s', pubname, pnnspid::regnamespace)
		FROM pg_publication_namespace JOIN pg_publication p ON p.oid = pnpubid`,

	`SELECT format('COMMENT ON PUBLICATION %I IS %L', pubname, obj_description(oid, 'pg_publication')) FROM pg_publication`,
}

// move copies the database to a new cluster, and continues there.
func (s *shop) move() {
	s.T.Helper()
	s.moveTo(s.newCluster())
}

func (s *shop) moveTo(pg *servers.PG) {
	s.T.Helper()
	s.copyTo(pg)
	s.switchTo(pg)
}

func (s *shop) newCluster() *servers.PG {
	s.T.Helper()
	return site.Postgres(s.T, servers.PostgresOptions{})
}

// copyTo copies the database to another cluster. It stands in for pg_dump, which only a Complete server has. Nobody may write meanwhile.
func (s *shop) copyTo(pg *servers.PG) {
	s.T.Helper()
	ctx := s.T.Context()
	source := s.Connect()
	target := s.createDatabase(pg).Connect()

	_, err := target.Exec(ctx, "CREATE TEMPORARY TABLE shift (n text)") // so that each table gets another OID
	s.Check(err)
	for _, query := range schemaQueries {
		for _, statement := range s.column(source, query) {
			_, err := target.Exec(ctx, statement)
			s.Check(err)
		}
	}

	for _, table := range s.column(source, ownTables+"SELECT name FROM tables WHERE relkind = 'r'") {
		var rows bytes.Buffer
		_, err := source.PgConn().CopyTo(ctx, &rows, "COPY "+table+" TO STDOUT")
		s.Check(err)
		_, err = target.PgConn().CopyFrom(ctx, &rows, "COPY "+table+" FROM STDIN")
		s.Check(err)
	}

	s.Check(source.Close(ctx))
	s.Check(target.Close(ctx))
}

func (s *shop) column(conn *pgx.Conn, query string) []string {
	s.T.Helper()
	rows, _ := conn.Query(s.T.Context(), query) // CollectRows returns the error
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	s.Check(err)
	return values
}

// on returns a Site for statements in the shop's database on another server.
func (s *shop) on(pg *servers.PG) *site.Site {
	return &site.Site{T: s.T, Name: s.Name, DSN: pg.DSN(s.Name)}
}

// createDatabase creates an empty database with the shop's name on another server.
func (s *shop) createDatabase(pg *servers.PG) *site.Site {
	s.T.Helper()
	admin := &site.Site{T: s.T, DSN: pg.DSN("postgres")}
	admin.Exec("CREATE DATABASE " + s.Name)
	return s.on(pg)
}

// switchTo points the test and the configuration to another server. The former one keeps running.
func (s *shop) switchTo(pg *servers.PG) {
	s.T.Helper()
	s.pg = pg
	s.DSN = pg.DSN(s.Name)
	s.configure()
}

// burn uses up transaction IDs of a server. Burn those of s.pg before start for lower IDs after a move, or those of a newCluster before
// moveTo for higher ones.
func (s *shop) burn(pg *servers.PG, transactions int) {
	s.T.Helper()
	admin := &site.Site{T: s.T, DSN: pg.DSN("postgres")}
	admin.Exec(fmt.Sprintf("DO $$ BEGIN FOR i IN 1..%d LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$", transactions))
}
