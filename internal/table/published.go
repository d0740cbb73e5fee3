package table

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// writtenSQL says whether the table with schema $1 and name $2 was ever written to, and whether its rows can tell when. They cannot after a
// rewrite, an UPDATE or a DELETE.
var writtenSQL = `/* walferry:original */ select c.oid, sum(pg_relation_size(p.oid) + pg_stat_get_tuples_inserted(p.oid)) > 0 is true,
		bool_and(p.relfilenode in (0, p.oid) and pg_stat_get_tuples_updated(p.oid) + pg_stat_get_tuples_deleted(p.oid) = 0
			and has_schema_privilege(c.relnamespace, 'USAGE') and has_table_privilege(c.oid, 'SELECT') and not row_security_active(c.oid)) is true
	from pg_catalog.pg_class c join pg_catalog.pg_class p on p.oid = any(` + Tree("c.oid") + `)
	where ` + Named("$1", "$2") + ` group by c.oid`

// earlySQL looks for a row of the table with OID $1 that may be older than a step which the slot needs in order to send it. The steps are the
// catalog rows that add the table to publication $2, that attach the row's partition, and that last named the table and its schema.
//
// Transaction IDs alone do not give the order, because a savepoint has a higher ID than the later commands of its transaction. But command IDs count
// through the whole transaction. born has the command that has created the part, and ddl has those that have built the table.
//
// The oldest rows come first in each file, so its first pages are enough. If the very first row is gone, it may have been early: the statistics
// show that only after a while.
const earlySQL = `/* walferry:early */ with
	born as materialized (select attrelid as part, xmin as xid, cmin::text::bigint as command from pg_catalog.pg_attribute
		where attrelid = any(%[2]s) and attnum = -1),
	root as (select * from born where part = $1::oid),
	ddl as materialized (select own.cid::text::bigint + later as command from root join pg_catalog.pg_class c on c.oid = part, lateral (
		select xmin, cmin, 0 from pg_catalog.pg_depend where refclassid = 'pg_catalog.pg_class'::regclass::oid and refobjid = c.oid
			and classid <> 'pg_catalog.pg_publication_rel'::regclass::oid
		union all select xmin, cmin, 0 from pg_catalog.pg_attribute where attrelid = reltoastrelid and attnum = -1
		union all select xmin, cmin, generate_series(0, 1) -- the next command builds the index
			from pg_catalog.pg_index where indrelid in (c.oid, reltoastrelid)) own(xid, cid, later) where own.xid = root.xid),
	step(part, xid, cid, publishes) as materialized (
		select prrelid, r.xmin, r.cmin, true from pg_catalog.pg_publication_rel r join pg_catalog.pg_publication p on p.oid = prpubid
			where prrelid = $1::oid and pubname = $2
		union all select part, i.xmin, i.cmin, false from born, pg_catalog.pg_partition_ancestors(part) a join pg_catalog.pg_inherits i on inhrelid = a.relid::oid
		union all select c.oid, named.xmin, named.cmin, false from root join pg_catalog.pg_class c on c.oid = part, lateral (
			select xmin, cmin from pg_catalog.pg_type where oid = reltype
			union all select xmin, cmin from pg_catalog.pg_namespace where oid = relnamespace) named
			where age(named.xmin) between 0 and age(root.xid))
	select exists (select from %[1]s t join step on step.part in ($1::oid, t.tableoid) join born on born.part = t.tableoid,
		lateral (select t.cmin::text::bigint, step.cid::text::bigint) as commands(of_row, of_step)
		where t.ctid < '(1000,0)' and case
			when t.xmin = step.xid then of_row <= of_step
			when age(t.xmin) > age(step.xid) then not (step.xid = born.xid -- no other transaction could see the part before the step
				or t.xmin = born.xid and of_step < of_row and of_step > all(select command from ddl)) -- the step was in a savepoint
			else publishes and t.ctid = '(0,1)' and of_row < of_step -- the first row may be from a savepoint
				and (step.xid <> born.xid or of_row > born.command and of_row not in (select command from ddl))
		end)
		or exists (select from %[1]s where ctid < '(1000,0)' group by tableoid having min(ctid) <> '(0,1)')`

// FollowedPublication reports whether all rows of a published table were written after it had joined the publication. It returns false if the
// rows cannot be read, or do not tell. Postgres keeps no exact record of that order, so the result must not release a row.
func FollowedPublication(ctx context.Context, conn *pgx.Conn, publication string, t replication.Table) (bool, error) {
	var oid uint32
	var written, rowsTell, hasEarlyRow bool
	err := conn.QueryRow(ctx, writtenSQL, t.Schema, t.Name).Scan(&oid, &written, &rowsTell)
	if err == nil && written && rowsTell {
		err = searchpath.QueryRow(ctx, conn, fmt.Sprintf(earlySQL, t, Tree("$1")), oid, publication).Scan(&hasEarlyRow)
	}
	if err != nil {
		return false, fmt.Errorf("look for rows of %s from before it was published: %w", t, err)
	}
	return !written || rowsTell && !hasEarlyRow, nil
}

// bornPublishedSQL says whether table $1 joined publication $2 in the transaction that created it. Unlike the table's row in pg_class, that of a
// system column is not updated by ALTER TABLE, GRANT or TRUNCATE.
const bornPublishedSQL = `/* walferry:born */ select exists (select from pg_catalog.pg_publication p where pubname = $2 and (puballtables or exists (
	select from pg_catalog.pg_publication_rel r join pg_catalog.pg_attribute born on attrelid = prrelid and attnum = -1
	where prpubid = p.oid and prrelid = $1::regclass and r.xmin = born.xmin)))`

// removedSQL says whether a row may have been removed from table $1. TRUNCATE gives a table another file, as a rewrite does.
//
// The statistics show a DELETE only after a while. So the first row of each file must also be in its place. If an UPDATE may have moved it, or a
// VACUUM may have freed its place, the table must have as many rows as were inserted.
const removedSQL = `/* walferry:removed */ with
	first_rows as materialized (select tableoid as part from %[1]s where ctid = '(0,1)'),
	counts as materialized (select tableoid as part, count(*) as present from %[1]s group by tableoid)
	select exists (select from pg_catalog.pg_class p,
		lateral (select pg_catalog.pg_relation_size(p.oid) > 0 and p.oid not in (select part from first_rows)) as file(lacks_first)
		where p.oid = any(%[2]s) and relkind = 'r' and case
			when relfilenode <> p.oid or pg_stat_get_tuples_deleted(p.oid) > 0 then true
			when lacks_first and pg_stat_get_tuples_updated(p.oid) = 0 then true
			when lacks_first or pg_stat_get_vacuum_count(p.oid) > 0
				then pg_stat_get_tuples_inserted(p.oid) is distinct from (select present from counts where part = p.oid)
		end)`

// KeepsEarlyRows reports whether a published table still has the rows, if any, that were committed before it joined the publication. It needs
// SELECT. Like FollowedPublication, it returns false in doubt, and its result must not release a row.
func KeepsEarlyRows(ctx context.Context, conn *pgx.Conn, publication string, t replication.Table) (bool, error) {
	var bornPublished, removed bool
	err := conn.QueryRow(ctx, bornPublishedSQL, t.String(), publication).Scan(&bornPublished)
	if err == nil && !bornPublished {
		err = searchpath.QueryRow(ctx, conn, fmt.Sprintf(removedSQL, t, Tree("$1::regclass")), t.String()).Scan(&removed)
	}
	if err != nil {
		return false, fmt.Errorf("check whether rows of %s were removed: %w", t, err)
	}
	return !removed, nil
}
