package delivery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// catalogSettings keep a query of the catalog from waiting for a table's lock, and from being compiled.
const catalogSettings = `/* walferry:set */ select set_config('lock_timeout', '1s', false), set_config('jit', 'off', false)`

// partsSQL returns a catalogRow for each part of the tables in $1. $2 is the publication.
//
// The row of a system column in pg_attribute is never updated, so it tells the transaction and the command that created the table. ATTACH and DETACH
// update the rows of all other columns. So if that command has written an inherited column's row too, the table was a partition from the start.
// A rewrite makes a new file and then a new TOAST table. VACUUM FULL, CLUSTER and TRUNCATE make only the file, which so has the higher number.
func partsSQL() string {
	return `/* walferry:parts */ ` + treesSQL + `select name, nspname || '.' || c.relname, root, relid, case when depth > 0 then inhparent else 0 end,
		coalesce(nullif(c.reltoastrelid, 0), c.relfilenode),
		case when depth > 0 or not listed then coalesce(i.xmin::text::bigint, 0) else 0 end,
		coalesce(` + table.FullXID("i.xmin", "x.n") + `, 0), ` + table.FullXID("c.xmin", "x.n") + `,
		(i.xmin = born.xmin) is true and exists (select from pg_catalog.pg_attribute a
			where a.attrelid = relid and a.attnum > 0 and a.attinhcount > 0 and a.xmin = born.xmin and a.cmin = born.cmin and a.xmax = '0'),
		c.relfilenode = 0 or c.relpersistence = 'p' and (c.relfilenode = relid or (toast.xmin = born.xmin and c.reltoastrelid < c.relfilenode) is true),
		c.relfilenode not in (0, relid),
		listed, pg_stat_get_tuples_updated(relid) > 0 or ` + uncountedSQL + `, ` + countingSQL + `, born.xmin::text::bigint,
		array(select xmin::text::bigint from pg_catalog.pg_attribute where attrelid = relid and depth = 0
			union select toast.xmin::text::bigint where not toast.xmin = born.xmin),
		x.n, current_setting('server_version_num')::int,
		current_setting('server_version_num')::int >= 190000 and exists (select from pg_catalog.pg_publication where pubname = $2 and puballtables)
	from tree join pg_catalog.pg_class c on c.oid = relid join pg_catalog.pg_namespace s on s.oid = c.relnamespace
		join pg_catalog.pg_attribute born on born.attrelid = relid and born.attnum = -1
		left join pg_catalog.pg_attribute toast on toast.attrelid = c.reltoastrelid and toast.attnum = -1
		left join pg_catalog.pg_inherits i on inhrelid = relid and c.relispartition,
		lateral (select exists (select from pg_catalog.pg_publication_rel r join pg_catalog.pg_publication p on p.oid = prpubid
			where prrelid = relid and pubname = $2 and not puballtables)) as l(listed), ` + nextSQL + ` as x(n)
	order by depth`
}

// Look compares the parts of the followed tables with the catalog, and notes the differences for the next checkpoint. It returns the names of
// the parts that may have got rows which the slot did not send. The sooner it sees a change, the fewer rows are in doubt.
// It changes settings of conn.
func (s *Streak) Look(ctx context.Context, conn *pgx.Conn) (added []string, err error) {
	_, added, err = s.look(ctx, conn)
	return added, err
}

func (s *Streak) look(ctx context.Context, conn *pgx.Conn) (now []catalogRow, added []string, err error) {
	s.looking.Lock() // or an older catalogRow could replace a newer one
	defer s.looking.Unlock()
	s.mu.Lock()
	names, known := slices.Collect(maps.Keys(s.Tables)), s.parts
	s.mu.Unlock()
	if len(names) == 0 {
		return nil, nil, nil
	}
	if _, err = conn.Exec(ctx, catalogSettings); err == nil {
		rows, _ := conn.Query(ctx, partsSQL(), names, s.publication) // CollectRows returns the error
		now, err = pgx.CollectRows(rows, pgx.RowToStructByPos[catalogRow])
	}
	differ := compare(known, now)
	if err == nil {
		err = dropEmpty(ctx, conn, differ)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("look up changes of the outbox tables: %w", err)
	}
	return now, s.replaceParts(now, differ), nil
}

// replaceParts makes s.parts those of now, and returns the names of those that have new rows in doubt.
func (s *Streak) replaceParts(now []catalogRow, differ map[uint32]differences) (added []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	parts := make(map[uint32]part, len(now))
	for i := range now {
		v := &now[i]
		was := s.parts[v.OID]
		p := s.note(was, v, differ[v.OID])
		p.File, p.Link, p.Updated, p.Counting = v.File, v.Link, p.Updated || v.Updated, v.Counting
		if t := s.Tables[v.Table]; t != nil && p.Added != was.Added && p.Added.unchecked(t) {
			added = append(added, v.Name)
		}
		parts[v.OID] = p
	}
	if !maps.Equal(parts, s.parts) {
		s.parts, s.encoded = parts, nil
	}
	return added
}

// dropEmpty removes the parts from differ that have no row, and so none in doubt. A part that is locked stays. On Postgres 14, so does one that ever had a row.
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

// StaleUntil returns the transaction ID that checkpoints must reach before a new walsender sends the rows of all parts, or 0 if this one does.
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

// Renewed notes that the walsender is new, so that it ignores no part that was attached before the checkpoint.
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
	s.endIgnoring(s.Reached, func(change) change { return change{By: next - 1, Until: next} })
	return nil
}

// endIgnoring limits the doubt about each ignored part that was attached before a transaction. The caller holds s.mu.
func (s *Streak) endIgnoring(before uint64, limit func(change) change) {
	s.parts = maps.Clone(s.parts)
	for oid, p := range s.parts {
		if p.Added.Until == forever && p.Added.By < before {
			p.Added = limit(p.Added)
			s.parts[oid], s.encoded, s.changed = p, nil, true
		}
	}
}

// doubts are reasons why the xmin of a row may not be that of a transaction in which the slot has sent it.
type doubts struct {
	parts     map[uint32]part // by OID
	added     []string        // the names of those that may have rows which the slot did not send
	rewriters []uint32        // see catalogRow
	created   uint32          // the one of them that has created the table
	// excludable is part.Excludable of the table.
	excludable uint64
}

// inspect forgets what does not hold for the server and its tables as they are now, and returns the doubts about each table.
func (s *Streak) inspect(ctx context.Context, conn *pgx.Conn) (map[string]*doubts, error) {
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || server.SystemID != s.SystemID || server.Timeline != s.Timeline {
		return nil, err
	}
	now, _, err := s.look(ctx, conn)
	if len(now) > 0 {
		s.checkNext(now[0].Next)
	}
	all := map[string]*doubts{}
	for i := range now {
		v := &now[i]
		t, p := s.Tables[v.Table], s.parts[v.OID]
		if t.OID != v.Root {
			continue
		}
		if v.Parent == 0 {
			all[v.Table] = &doubts{parts: map[uint32]part{}, created: v.Created, excludable: p.Excludable}
		}
		d := all[v.Table]
		d.parts[v.OID], d.rewriters = p, slices.Compact(append(d.rewriters, v.Rewriters...))
		if p.Added.unchecked(t) {
			d.added = append(d.added, v.Name)
		}
	}
	return all, err
}

// hide reports whether a row may never have been streamed although t has its xmin.
func (d *doubts) hide(t *streamed, relation uint32, xid uint64) bool {
	p, known := d.parts[relation]
	return !known || p.hides(t, xid)
}

// rewrote reports whether a transaction may have rewritten the table. d may be nil.
func (d *doubts) rewrote(xid uint32) bool {
	return d != nil && xid != d.created && slices.Contains(d.rewriters, xid)
}
