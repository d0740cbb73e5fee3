package prune

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// This file reads from the catalog what else a removal would affect.
// Nothing is ever removed with CASCADE.

// dependent is an object that keeps Postgres from dropping a partition.
type dependent struct {
	// Partition is the OID of the partition.
	Partition uint32

	// Object describes it, for example as "view public.archive".
	Object string

	// IsForeignKey says that it prevents TRUNCATE too.
	IsForeignKey bool
}

// dependentsSQL returns a dependent for each of the partitions $1 that has any.
// It prefers a foreign key.
//
// It follows the rule of DROP TABLE. The parts of a table go with it,
// such as its indexes, its row type and the sequences that it owns.
// Any other object that depends on a part prevents the drop.
const dependentsSQL = `/* walferry:dependents */ with recursive parts(partition, classid, objid) as (
		select oid, 'pg_catalog.pg_class'::regclass::oid, oid from unnest($1::oid[]) as oid
		union select partition, d.classid, d.objid
		from parts p join pg_catalog.pg_depend d on (d.refclassid, d.refobjid) = (p.classid, p.objid)
		where d.deptype <> 'n')
	select distinct on (partition) partition,
		case when view.oid is not null then pg_describe_object(view.tableoid, view.oid, 0)
			when fk.oid is not null then format('a foreign key of table %s', fk.conrelid::regclass)
			else pg_describe_object(d.classid, d.objid, d.objsubid) end as object,
		fk.oid is not null as is_foreign_key
	from parts p join pg_catalog.pg_depend d on (d.refclassid, d.refobjid) = (p.classid, p.objid)
		left join pg_catalog.pg_constraint fk on (fk.tableoid, fk.oid, fk.contype) = (d.classid, d.objid, 'f')
		left join pg_catalog.pg_rewrite rule on (rule.tableoid, rule.oid, rule.rulename) = (d.classid, d.objid, '_RETURN')
		left join pg_catalog.pg_class view on view.oid = rule.ev_class
	where (partition, d.classid, d.objid) not in (select * from parts)
	order by partition, is_foreign_key desc, object`

// readDependents returns a dependent for each expired partition that has any.
func (t *pruner) readDependents(ctx context.Context, leaves []leaf) (map[uint32]dependent, error) {
	var expired []uint32
	for _, l := range leaves {
		if l.Expired {
			expired = append(expired, l.OID)
		}
	}
	if len(expired) == 0 {
		return nil, nil
	}
	found, err := readCatalog[dependent](ctx, t, dependentsSQL, expired)
	dependents := map[uint32]dependent{}
	for _, d := range found {
		dependents[d.Partition] = d
	}
	return dependents, err
}

// isReferencedSQL is the condition that a foreign key of another table refers to c.
const isReferencedSQL = `exists (select from pg_catalog.pg_constraint where confrelid = c.oid and conrelid <> c.oid)`

// readCatalog runs a query of the catalog in a transaction of its own.
func readCatalog[Row any](ctx context.Context, t *pruner, sql string, args ...any) (all []Row, err error) {
	err = t.transact(ctx, func(pgx.Tx) (err error) {
		all, err = queryAll[Row](ctx, t.conn, sql, args...)
		return err
	})
	return all, err
}

// queryAll runs a query of the catalog in the open transaction.
// Postgres overestimates such queries, and would compile them.
func queryAll[Row any](ctx context.Context, conn *pgx.Conn, sql string, args ...any) ([]Row, error) {
	if _, err := conn.Exec(ctx, "set local jit = off"); err != nil {
		return nil, err
	}
	rows, _ := conn.Query(ctx, sql, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByName[Row])
}
