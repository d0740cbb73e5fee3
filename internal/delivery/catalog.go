package delivery

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/table"
)

// This file reads the parts of the outbox tables from the catalog. parts.go compares them with the stored ones.

// catalogRow is a part as the catalog shows it now. Its fields are the columns of partsSQL.
type catalogRow struct {
	// Table is schema.table of the outbox table.
	Table string
	// Name is schema.table of the part.
	Name string
	// Root is the OID of the outbox table.
	Root uint32
	// OID identifies the part.
	OID uint32
	// Parent is the OID of the part's parent, or 0 for the outbox table itself.
	Parent uint32
	// File changes with each rewrite: see part.File.
	File uint32
	// Link changes with each ATTACH: see part.Link.
	Link uint32
	// Linked is the transaction that wrote the part's row in pg_inherits, or 0.
	Linked uint64
	// Altered is the transaction that last wrote the part's row in pg_class.
	Altered uint64
	// Native is true if the part was created as a partition, and was never detached.
	Native bool
	// Original is true if the part has no file, or if it is logged and shows no sign of a rewrite.
	Original bool
	// Moved is true if the part no longer has the file that it was created with.
	Moved bool
	// Listed is true if the publication names the part. Postgres then refuses to make it unlogged.
	Listed bool
	// Updated is true if the statistics have counted an UPDATE, or may fail to count one.
	Updated bool
	// Counting is when the statistics were last reset: see part.Counting.
	Counting int64
	// Created is the transaction that created the part.
	Created uint32
	// Rewriters are the transactions that have changed a column or made a TOAST table, and so may have rewritten all
	// rows.
	Rewriters []uint32
	// Next is the server's next transaction ID.
	Next uint64
	// Version is the server's server_version_num.
	Version int
	// Excludable is true if the publication can exclude the table without a trace.
	Excludable bool
}

// The catalog has no history, so these columns of partsSQL are inferred. They use its aliases: c is the part's row in pg_class, and i its row in
// pg_inherits. born and toast are the rows of a system column of the part and of its TOAST table. Postgres never updates such a row, so its xmin and
// cmin tell which transaction and command have created the table.
const (
	// nativeSQL: ATTACH and DETACH update the rows of all user columns. So if the command that created the table has also written the row of an
	// inherited column, the table was a partition from the start.
	nativeSQL = `(i.xmin = born.xmin) is true and exists (select from pg_catalog.pg_attribute a
			where a.attrelid = relid and a.attnum > 0 and a.attinhcount > 0
				and a.xmin = born.xmin and a.cmin = born.cmin and a.xmax = '0')`

	// originalSQL: a rewrite makes a new file and then a new TOAST table. VACUUM FULL, CLUSTER and TRUNCATE make only a new file, whose number is
	// therefore higher than the OID of the TOAST table.
	originalSQL = `c.relfilenode = 0 or (c.relpersistence = 'p' and (c.relfilenode = relid
			or (toast.xmin = born.xmin and c.reltoastrelid < c.relfilenode) is true))`

	// rewritersSQL: a transaction may have rewritten the table if it has changed a column, or has made a new TOAST table.
	rewritersSQL = `array(select xmin::text::bigint from pg_catalog.pg_attribute where attrelid = relid and depth = 0
			union select toast.xmin::text::bigint where not toast.xmin = born.xmin)`
)

// partsSQL returns a catalogRow for each part of the tables in $1, parents first. $2 is the publication.
func partsSQL() string {
	return `/* walferry:parts */ ` + treesSQL + `select
		name as "table",
		nspname || '.' || c.relname as name,
		root,
		relid as oid,
		case when depth > 0 then inhparent else 0 end as parent,
		coalesce(nullif(c.reltoastrelid, 0), c.relfilenode) as file,
		case when depth > 0 or not listed then coalesce(i.xmin::text::bigint, 0) else 0 end as link,
		coalesce(` + table.FullXID("i.xmin", "x.n") + `, 0) as linked,
		` + table.FullXID("c.xmin", "x.n") + ` as altered,
		` + nativeSQL + ` as native,
		` + originalSQL + ` as original,
		c.relfilenode not in (0, relid) as moved,
		listed,
		pg_stat_get_tuples_updated(relid) > 0 or ` + uncountedSQL + ` as updated,
		` + countingSQL + ` as counting,
		born.xmin::text::bigint as created,
		` + rewritersSQL + ` as rewriters,
		x.n as next,
		current_setting('server_version_num')::int as version,
		current_setting('server_version_num')::int >= 190000
			and exists (select from pg_catalog.pg_publication where pubname = $2 and puballtables) as excludable
	from tree
		join pg_catalog.pg_class c on c.oid = relid
		join pg_catalog.pg_namespace s on s.oid = c.relnamespace
		join pg_catalog.pg_attribute born on born.attrelid = relid and born.attnum = -1
		left join pg_catalog.pg_attribute toast on toast.attrelid = c.reltoastrelid and toast.attnum = -1
		left join pg_catalog.pg_inherits i on inhrelid = relid and c.relispartition,
		lateral (select exists (
			select from pg_catalog.pg_publication_rel r join pg_catalog.pg_publication p on p.oid = prpubid
			where prrelid = relid and pubname = $2 and not puballtables)) as l(listed),
		` + nextSQL + ` as x(n)
	order by depth`
}

// readParts returns the result of partsSQL. It changes settings of conn.
func readParts(ctx context.Context, conn *pgx.Conn, tables []string, publication string) ([]catalogRow, error) {
	if err := database.SetForCatalog(ctx, conn); err != nil {
		return nil, err
	}
	rows, _ := prepared.Query(ctx, conn, partsSQL(), tables, publication) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByName[catalogRow])
}

// omitEmptyParts removes the empty parts from changed, because no row of theirs can be unsent. If a part is locked, it removes nothing.
// On Postgres 14, it keeps a part that ever had a row: see Streak.StaleUntil.
func omitEmptyParts(ctx context.Context, conn *pgx.Conn, changed map[uint32]differences) error {
	if len(changed) == 0 {
		return nil
	}
	var empty []uint32
	err := conn.QueryRow(ctx, `/* walferry:empty */ select array(select oid from unnest($1::oid[]) as oid where pg_relation_size(oid) = 0
			and (current_setting('server_version_num')::int >= 150000 or pg_stat_get_tuples_inserted(oid) = 0))`,
		slices.Collect(maps.Keys(changed))).Scan(&empty)
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == pgerrcode.LockNotAvailable {
		return nil
	}
	for _, oid := range empty {
		delete(changed, oid)
	}
	return err
}
