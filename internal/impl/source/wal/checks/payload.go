package checks

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/replication"
)

// jsonbSQL returns a row if a column is jsonb, or a domain over it. The row has the name of the type, the objects that use the column in the
// table or its partitions, and whether a publication is among them. NOT NULL and the column's default are left out: ALTER TABLE keeps them.
const jsonbSQL = `with recursive a as (select attrelid, atttypid from pg_catalog.pg_attribute
			join pg_catalog.pg_class c on c.oid = attrelid join pg_catalog.pg_namespace s on s.oid = relnamespace
			where nspname = $1 and relname = $2 and attname = $3),
	types(oid) as (select atttypid from a union select typbasetype from types join pg_catalog.pg_type using (oid)),
	users as (select classid, pg_catalog.pg_describe_object(classid, objid, objsubid) as name from pg_catalog.pg_attribute
		join pg_catalog.pg_depend on refclassid = 'pg_class'::regclass and refobjid = attrelid and refobjsubid = attnum
		where attname = $3 and attrelid in (select attrelid from a union select relid from a, pg_catalog.pg_partition_tree(a.attrelid))
		and not exists (select from pg_catalog.pg_attrdef d where (d.tableoid, d.oid) = (classid, objid) and adnum = attnum)
		and not exists (select from pg_catalog.pg_constraint n where (n.tableoid, n.oid) = (classid, objid) and contype = 'n'))
	select atttypid::regtype::text, (select coalesce(string_agg(distinct name, '; '), '') from users),
		exists (select from users where classid = 'pg_publication_rel'::regclass)
	from a where 'jsonb'::regtype in (select oid from types)`

// checkPayloads adds a note for each outbox table with a jsonb payload, because json costs Postgres less CPU.
func (c *checker) checkPayloads(ctx context.Context) error {
	tables, _ := c.DB.Tables()
	for _, t := range tables {
		column := jsonbColumn{table: replication.Table{Schema: t.Schema, Name: t.Name}, name: t.Columns[decode.RolePayload].Name}
		err := c.Conn.QueryRow(ctx, jsonbSQL, t.Schema, t.Name, column.name).Scan(&column.typeName, &column.users, &column.listed)
		if errors.Is(err, pgx.ErrNoRows) {
			continue
		}
		if err != nil {
			return fmt.Errorf("read the type of the payload of %s: %w", column.table, err)
		}
		c.Add(finding.Note, "payload type", fmt.Sprintf("column %s of %s.%s holds jsonb", column.name, t.Schema, t.Name),
			"json would save a tenth to a quarter of the walsender's CPU for each event. New payloads are then published as they were written: "+
				"Postgres no longer normalizes spaces, key order and duplicate keys", column.stepsToJSON()...)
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
			c.table, replication.QuoteIdentifier(c.name)))
}
