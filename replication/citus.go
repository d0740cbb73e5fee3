package replication

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
)

// Citus stores the rows of its tables in shards, and the WAL has them under the names of those. With citus.enable_change_data_capture,
// a slot sends the rows of the server's own shards under the table's name. Only the coordinator does that for a reference table.

const hasCitusSQL = `to_regclass('pg_catalog.pg_dist_partition') is not null`

// citusSQL finds the tables of Citus whose rows a slot on this server would not all send.
const citusSQL = `/* walferry:citus */ select n::int - 1, remote
	from unnest($1::name[], $2::name[]) with ordinality as w(schema, name, n)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name
	join pg_catalog.pg_dist_partition d on d.logicalrelid::oid = c.oid cross join pg_catalog.pg_dist_local_group here
	cross join lateral (select d.repmodel = 't' and here.groupid <> 0 or exists (select from pg_catalog.pg_dist_shard h
		where h.logicalrelid::oid = c.oid and not exists (select from pg_catalog.pg_dist_placement p
			where p.shardid = h.shardid and p.groupid = here.groupid)) as remote) r
	where remote or not coalesce(current_setting('citus.enable_change_data_capture', true)::bool, false) order by n`

// CheckCitus fails if Citus keeps rows of the table from a slot on this server. CheckPublication includes it.
func CheckCitus(ctx context.Context, conn *pgx.Conn, t Table) error {
	var hasCitus bool
	if err := conn.QueryRow(ctx, `/* walferry:citus */ select `+hasCitusSQL).Scan(&hasCitus); err != nil {
		return fmt.Errorf("look for Citus: %w", err)
	}
	if !hasCitus {
		return nil
	}
	problems, err := inspectCitus(ctx, conn, []Table{t})
	if err != nil {
		return err
	}
	return problems[0]
}

// inspectCitus returns the problems of the tables, by their index. The database must have Citus.
func inspectCitus(ctx context.Context, conn *pgx.Conn, tables []Table) (map[int]error, error) {
	var i int
	var remote bool
	problems := map[int]error{}
	schemas, names := split(tables)
	rows, _ := conn.Query(ctx, citusSQL, schemas, names) // ForEachRow returns any query error
	_, err := pgx.ForEachRow(rows, []any{&i, &remote}, func() error {
		problems[i] = citusError(tables[i], remote)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read where Citus stores the outbox tables: %w", err)
	}
	return problems, nil
}

func citusError(t Table, remote bool) error {
	cure := fmt.Sprintf("make it an ordinary table of the coordinator with `SELECT undistribute_table(%s)`, or with citus_schema_undistribute "+
		"if its schema is distributed", pg.QuoteLiteral(t.String()))
	const then = ". If walferry has run before, `walferry repair` then publishes the rows that it has missed"
	if remote {
		return hint.Errorf(cure+then, "Citus distributes table %s: a slot on this server does not send all of its rows", t)
	}
	return hint.Errorf("turn citus.enable_change_data_capture on, or "+cure+then,
		"Citus stores the rows of table %s in shards: a slot does not send them, because citus.enable_change_data_capture is off", t)
}
