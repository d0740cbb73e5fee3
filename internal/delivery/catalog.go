package delivery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// catalogSettings keep a query of the catalog from waiting for a table's lock, and from being compiled.
const catalogSettings = `/* walferry:set */ select set_config('lock_timeout', '1s', false), set_config('jit', 'off', false)`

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
	// File is the present value of part.File.
	File uint32
	// Link is the present value of part.Link.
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
	// Counting is the present value of part.Counting.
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

// partsSQL returns a catalogRow for each part of the tables in $1, parents first. $2 is the publication.
//
// The catalog has no history, so two columns are inferred:
//   - native: The row of a system column in pg_attribute (born) is never updated, so it has the transaction and the
//     command that created the table. ATTACH and DETACH update the rows of all other columns. So if the creating
//     command has also written the row of an inherited column, the table was a partition from the start.
//   - original: A rewrite makes a new file and then a new TOAST table. VACUUM FULL, CLUSTER and TRUNCATE make only a
//     new file, whose number is therefore higher than the OID of the TOAST table.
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
		(i.xmin = born.xmin) is true and exists (select from pg_catalog.pg_attribute a
			where a.attrelid = relid and a.attnum > 0 and a.attinhcount > 0
				and a.xmin = born.xmin and a.cmin = born.cmin and a.xmax = '0') as native,
		c.relfilenode = 0 or (c.relpersistence = 'p' and (c.relfilenode = relid
			or (toast.xmin = born.xmin and c.reltoastrelid < c.relfilenode) is true)) as original,
		c.relfilenode not in (0, relid) as moved,
		listed,
		pg_stat_get_tuples_updated(relid) > 0 or ` + uncountedSQL + ` as updated,
		` + countingSQL + ` as counting,
		born.xmin::text::bigint as created,
		array(select xmin::text::bigint from pg_catalog.pg_attribute where attrelid = relid and depth = 0
			union select toast.xmin::text::bigint where not toast.xmin = born.xmin) as rewriters,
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

// Look compares the parts of the followed tables with the catalog, and notes the differences for the next checkpoint.
// It returns the names of the parts that may have got rows which the slot did not send. The sooner it sees a change,
// the fewer rows are in doubt. It changes settings of conn.
func (s *Streak) Look(ctx context.Context, conn *pgx.Conn) (added []string, err error) {
	_, added, err = s.look(ctx, conn)
	return added, err
}

// look is Look, and also returns what the catalog shows.
func (s *Streak) look(ctx context.Context, conn *pgx.Conn) (now []catalogRow, added []string, err error) {
	s.looking.Lock() // otherwise an older result could replace a newer one
	defer s.looking.Unlock()
	s.mu.Lock()
	names := slices.Sorted(maps.Keys(s.Tables))
	known := s.parts
	s.mu.Unlock()
	if len(names) == 0 {
		return nil, nil, nil
	}
	if _, err = conn.Exec(ctx, catalogSettings); err == nil {
		rows, _ := prepared.Query(ctx, conn, partsSQL(), names, s.publication) // CollectRows returns the error
		now, err = pgx.CollectRows(rows, pgx.RowToStructByName[catalogRow])
	}
	differ := compareParts(known, now)
	if err == nil {
		err = dropEmpty(ctx, conn, differ)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("look up changes of the outbox tables: %w", err)
	}
	return now, s.replaceParts(now, differ), nil
}

// replaceParts replaces s.parts by the parts that the catalog shows now. It returns the names of the parts that have
// new rows in doubt.
func (s *Streak) replaceParts(now []catalogRow, differ map[uint32]differences) (added []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	parts := make(map[uint32]part, len(now))
	for i := range now {
		row := &now[i]
		was := s.parts[row.OID]
		p := s.updatedPart(was, row, differ[row.OID])
		if t := s.Tables[row.Table]; t != nil && p.Added != was.Added && p.Added.unchecked(t) {
			added = append(added, row.Name)
		}
		parts[row.OID] = p
	}
	if !maps.Equal(parts, s.parts) {
		s.parts = parts
		s.encoded = nil
	}
	return added
}

// dropEmpty removes the empty parts from differ, because they have no row to doubt. If a part is locked, it removes
// nothing. On Postgres 14, it keeps a part that ever had a row, because the walsender may go on skipping that part.
func dropEmpty(ctx context.Context, conn *pgx.Conn, differ map[uint32]differences) error {
	if len(differ) == 0 {
		return nil
	}
	var empty []uint32
	err := conn.QueryRow(ctx, `/* walferry:empty */ select array(select oid from unnest($1::oid[]) as oid where pg_relation_size(oid) = 0
			and (current_setting('server_version_num')::int >= 150000 or pg_stat_get_tuples_inserted(oid) = 0))`,
		slices.Collect(maps.Keys(differ))).Scan(&empty)
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == replication.LockNotAvailable {
		return nil
	}
	for _, oid := range empty {
		delete(differ, oid)
	}
	return err
}

// StaleUntil returns 0 unless the walsender may be skipping an attached partition: see updatedPart. Then it returns the
// transaction ID that checkpoints must reach before a new walsender sends the rows of all parts.
func (s *Streak) StaleUntil() (until uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.parts {
		if p.Added.Until == forever {
			until = max(until, p.Added.By+1)
		}
	}
	return until
}

// Renewed notes that the walsender is new, so that it skips no part that was attached before the checkpoint.
func (s *Streak) Renewed(ctx context.Context, conn *pgx.Conn) error {
	if s.StaleUntil() == 0 {
		return nil
	}
	var next uint64
	if err := conn.QueryRow(ctx, `/* walferry:next */ select `+nextSQL).Scan(&next); err != nil {
		return fmt.Errorf("read the next transaction ID: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endSkipping(s.Reached, func(change) change { return change{By: next - 1, Until: next} })
	return nil
}

// endSkipping gives an end to the doubt about each part that the old walsender may have skipped, if the part was
// attached by a transaction below before. limit returns the part's new Added. The caller holds s.mu.
func (s *Streak) endSkipping(before uint64, limit func(change) change) {
	s.parts = maps.Clone(s.parts)
	for oid, p := range s.parts {
		if p.Added.Until == forever && p.Added.By < before {
			p.Added = limit(p.Added)
			s.parts[oid] = p
			s.encoded = nil
			s.changed = true
		}
	}
}
