package database

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// CreatedByInit is the first line of the comment of a publication that `walferry init` has created.
const CreatedByInit = "created by walferry init"

// OwnPublications returns the publications that the configuration names in the Postgres database of o. An entry that polls adds "".
func OwnPublications(o Settings) []string {
	names := []string{o.Database.Publication}
	for _, other := range o.Neighbours() {
		names = append(names, other.Publication)
	}
	return names
}

// ForeignPublications returns other people's publications that would contain a new table of a schema. It needs no right.
func ForeignPublications(ctx context.Context, o Settings, conn *pgx.Conn, schema string) (names []string, err error) {
	// Postgres 14 lacks pg_publication_namespace, so its rows are found by their dependencies on the schema and on the publication.
	err = conn.QueryRow(ctx, `/* walferry:subscribed */ select array_agg(pubname::text order by pubname) from pg_catalog.pg_publication p
		where pubname::text <> all($1::text[]) and split_part(obj_description(p.oid, 'pg_publication'), chr(10), 1) is distinct from $2
			and (puballtables or exists (select from pg_catalog.pg_depend d join pg_catalog.pg_depend s using (classid, objid)
				where classid = to_regclass('pg_catalog.pg_publication_namespace')
					and d.refclassid = 'pg_catalog.pg_publication'::regclass and d.refobjid = p.oid
					and s.refclassid = 'pg_catalog.pg_namespace'::regclass and s.refobjid = (select oid from pg_catalog.pg_namespace where nspname = $3)))`,
		OwnPublications(o), CreatedByInit, schema).Scan(&names)
	if err != nil {
		return nil, fmt.Errorf("look for publications that would contain a table of schema %s: %w", schema, err)
	}
	return names, nil
}
