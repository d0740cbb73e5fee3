package servers

import (
	"bytes"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// CopyDatabase copies a database into an empty one, as pg_dump and psql would. The usual binaries lack these programs.
// It knows only the kinds of objects that walferry and its tests create, and copies no rights. Nobody may write meanwhile.
// The source must be Postgres 15 or later.
func CopyDatabase(ctx context.Context, fromDSN, toDSN string) error {
	from, err := pgx.Connect(ctx, fromDSN)
	if err != nil {
		return err
	}
	defer from.Close(ctx) //nolint:errcheck // it has only read

	to, err := pgx.Connect(ctx, toDSN)
	if err != nil {
		return err
	}
	defer to.Close(ctx) //nolint:errcheck // each statement has committed

	// Postgres then prints each name with its schema.
	if _, err := from.Exec(ctx, "SET search_path = ''"); err != nil {
		return err
	}
	if err := copyDefinitions(ctx, from, to, beforeRows); err != nil {
		return err
	}
	if err := copyRows(ctx, from, to); err != nil {
		return err
	}
	return copyDefinitions(ctx, from, to, afterRows)
}

// ownObjects begins each query of the catalog.
const ownObjects = `WITH schemas AS (SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_|^information_schema$'),
	relations AS (SELECT * FROM pg_class WHERE relnamespace IN (TABLE schemas) ORDER BY oid) `

// Each of these queries returns statements.
var (
	beforeRows = []string{
		`SELECT format('CREATE SCHEMA IF NOT EXISTS %s', oid::regnamespace) FROM schemas`,
		`SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace IN (TABLE schemas)`,
		`SELECT format('CREATE SEQUENCE %s', oid::regclass) FROM relations
			WHERE relkind = 'S' AND NOT EXISTS (SELECT FROM pg_depend WHERE objid = oid AND deptype = 'i')`,
		`SELECT format('CREATE %s TABLE %s (%s) %s', CASE relpersistence WHEN 'u' THEN 'UNLOGGED' END, r.oid::regclass,
				(SELECT string_agg(concat_ws(' ', quote_ident(attname), format_type(atttypid, atttypmod), 'DEFAULT ' || pg_get_expr(adbin, adrelid),
						CASE WHEN attnotnull THEN 'NOT NULL' END, CASE attidentity WHEN 'a' THEN 'GENERATED ALWAYS AS IDENTITY' END), ', ' ORDER BY attnum)
					FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped),
				'PARTITION BY ' || pg_get_partkeydef(r.oid))
			FROM relations r WHERE relkind IN ('r', 'p')`,
		`SELECT format('ALTER TABLE %s ATTACH PARTITION %s %s', inhparent::regclass, oid::regclass, pg_get_expr(relpartbound, oid))
			FROM relations JOIN pg_inherits ON inhrelid = oid WHERE relkind IN ('r', 'p')`,
		`SELECT format('CREATE VIEW %s AS %s', oid::regclass, pg_get_viewdef(oid)) FROM relations WHERE relkind = 'v'`,
	}
	afterRows = []string{
		`SELECT format('SELECT setval(%L, %s)', format('%I.%I', schemaname, sequencename), last_value) FROM pg_sequences WHERE last_value IS NOT NULL`,
		// A partition gets its constraints, indexes and triggers from its parent, which also names them.
		`SELECT format('ALTER TABLE %s ADD %s', conrelid::regclass, pg_get_constraintdef(oid)) FROM pg_constraint
			WHERE connamespace IN (TABLE schemas) AND contype <> 'n' AND conislocal AND conparentid = 0`,
		`SELECT regexp_replace(pg_get_indexdef(r.oid), 'INDEX \S+ ON( ONLY)?', 'INDEX ON') FROM relations r
			WHERE relkind IN ('i', 'I') AND NOT relispartition AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = r.oid)`,
		`SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE NOT tgisinternal AND tgparentid = 0`,
		`SELECT format('CREATE PUBLICATION %I %s WITH (publish = %L, publish_via_partition_root = %L); COMMENT ON PUBLICATION %1$I IS %5$L',
				pubname, CASE WHEN puballtables THEN 'FOR ALL TABLES' END,
				concat_ws(', ', CASE WHEN pubinsert THEN 'insert' END, CASE WHEN pubupdate THEN 'update' END,
					CASE WHEN pubdelete THEN 'delete' END, CASE WHEN pubtruncate THEN 'truncate' END),
				pubviaroot::text, obj_description(oid, 'pg_publication'))
			FROM pg_publication`,
		`SELECT format('ALTER PUBLICATION %I ADD TABLE ONLY %s', pubname, prrelid::regclass) FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid`,
		`SELECT format('ALTER PUBLICATION %I ADD TABLES IN SCHEMA %s', pubname, pnnspid::regnamespace)
			FROM pg_publication_namespace JOIN pg_publication p ON p.oid = pnpubid`,
	}
)

func readCatalog(ctx context.Context, conn *pgx.Conn, query string) ([]string, error) {
	rows, err := conn.Query(ctx, ownObjects+query)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

func copyDefinitions(ctx context.Context, from, to *pgx.Conn, queries []string) error {
	for _, query := range queries {
		statements, err := readCatalog(ctx, from, query)
		if err != nil {
			return fmt.Errorf("%s: %w", query, err)
		}

		for _, statement := range statements {
			if _, err := to.Exec(ctx, statement); err != nil {
				return fmt.Errorf("%s: %w", statement, err)
			}
		}
	}
	return nil
}

// copyRows gives all rows of a table or partition one transaction ID.
func copyRows(ctx context.Context, from, to *pgx.Conn) error {
	tables, err := readCatalog(ctx, from, "SELECT oid::regclass::text FROM relations WHERE relkind = 'r'")
	if err != nil {
		return err
	}

	for _, table := range tables {
		var rows bytes.Buffer
		if _, err := from.PgConn().CopyTo(ctx, &rows, "COPY "+table+" TO STDOUT"); err != nil {
			return fmt.Errorf("read %s: %w", table, err)
		}
		if _, err := to.PgConn().CopyFrom(ctx, &rows, "COPY "+table+" FROM STDIN"); err != nil {
			return fmt.Errorf("write %s: %w", table, err)
		}
	}
	return nil
}
