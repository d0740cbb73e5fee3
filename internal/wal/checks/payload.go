package checks

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// jsonbSQL returns a row for each column that is jsonb, or a domain over it. The row has the name of the type, the objects that use the column in the
// table or its partitions, and whether a publication is among them. NOT NULL and the column's default are left out: ALTER TABLE keeps them.
const jsonbSQL = `with recursive types(oid) as (select 'jsonb'::regtype::oid union select t.oid from types join pg_catalog.pg_type t on typbasetype = types.oid)
	select w.n::int - 1, atttypid::regtype::text, coalesce(users, ''), listed is true
	from unnest($1::name[], $2::name[], $3::name[]) with ordinality as w(schema, name, payload, n)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name
	join pg_catalog.pg_attribute on attrelid = c.oid and attname = payload,
	lateral (select string_agg(distinct pg_catalog.pg_describe_object(classid, objid, objsubid), '; ') as users,
			bool_or(classid = 'pg_publication_rel'::regclass) as listed
		from pg_catalog.pg_attribute a
		join pg_catalog.pg_depend on refclassid = 'pg_class'::regclass and refobjid = a.attrelid and refobjsubid = a.attnum
		where a.attname = payload and a.attrelid = any(c.oid || array(select relid::oid from pg_catalog.pg_partition_tree(c.oid)))
		and not exists (select from pg_catalog.pg_attrdef d where (d.tableoid, d.oid) = (classid, objid) and adnum = a.attnum)
		and not exists (select from pg_catalog.pg_constraint k where (k.tableoid, k.oid) = (classid, objid) and contype = 'n')) used
	where atttypid = any(array(select oid from types)) order by w.n`

// checkPayloads adds a note for each outbox table with a jsonb payload, because json costs Postgres less CPU.
func (c *checker) checkPayloads(ctx context.Context) error {
	tables, _ := c.DB.Tables()
	var schemas, names, payloads []string
	for _, t := range tables {
		schemas = append(schemas, t.Schema)
		names = append(names, t.Name)
		payloads = append(payloads, t.Columns[decode.RolePayload].Name)
	}
	var i int
	var column jsonbColumn
	rows, _ := c.Conn.Query(ctx, jsonbSQL, schemas, names, payloads) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&i, &column.typeName, &column.users, &column.listed}, func() error {
		t := tables[i]
		column.table = replication.Table{Schema: t.Schema, Name: t.Name}
		column.name = payloads[i]
		c.Add(finding.Note, "payload type", fmt.Sprintf("column %s of %s.%s holds jsonb", column.name, t.Schema, t.Name),
			"json would save a tenth to a quarter of the walsender's CPU for each event. New payloads are then published as they were written: "+
				"Postgres no longer normalizes spaces, key order and duplicate keys", column.stepsToJSON()...)
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the types of the payloads: %w", err)
	}
	return nil
}

// jsonbColumn is a payload column that holds jsonb.
type jsonbColumn struct {
	table    replication.Table
	name     string
	typeName string // "jsonb", or the name of a domain
	users    string // indexes, views, constraints and other objects that depend on the column
	listed   bool   // a publication names the column
}

// stepsToJSON says how to change the column to json. It gives no SQL while other objects depend on the column.
func (c jsonbColumn) stepsToJSON() (lines []string) {
	if c.listed {
		return []string{"keep jsonb: Postgres cannot change a column that a publication names, and walferry reports a change of its " +
			"publication as a possible gap. The column is used by: " + c.users}
	}
	if c.users != "" {
		return []string{"json has no GIN index, no = and no @>. Keep jsonb, or drop these and run doctor again for the SQL: " + c.users}
	}
	if c.typeName != "jsonb" {
		lines = append(lines, "the column loses the default and the constraints of domain "+c.typeName+": add those that you need to the table")
	}
	return append(lines,
		"the change rewrites the table, and writers wait until it ends: prune old rows first",
		"the bridge may run, and should have caught up. Meanwhile, run no command that reads the table, such as repair",
		"afterwards all rows look as if one new transaction had written them: a later repair may publish some of them again",
		fmt.Sprintf("BEGIN; SET LOCAL lock_timeout = '2s'; ALTER TABLE %s ALTER COLUMN %s TYPE json; COMMIT; -- after a timeout, try again",
			c.table, pg.QuoteIdentifier(c.name)))
}
