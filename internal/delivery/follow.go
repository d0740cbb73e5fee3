package delivery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// treesSQL begins a query about the tables whose names are in $1, each with its partitions. It needs no right on them, and opens none.
const treesSQL = `with recursive tree(name, root, relid, attached) as (
		select name, c.oid, c.oid, null::xid from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
		join unnest($1::text[]) as name on name = nspname || '.' || relname where relkind in ('r', 'p')
	union all
		select name, root, inhrelid, case when age(attached) < age(i.xmin) then attached else i.xmin end
		from tree join pg_catalog.pg_inherits i on inhparent = relid) `

// nextSQL is the next transaction ID. A snapshot's xmax may be lower than the IDs of running transactions, but age counts from the next one.
const nextSQL = `(select x::text::bigint + age(x::xid) from pg_snapshot_xmax(pg_current_snapshot()) as x)`

// Follow opens a range for each published table that has none, and forgets other tables. Call it after the slot exists and the publication was checked:
// then the slot sends the rows of all transactions that begin from now on. Of an empty table, it sends all rows.
func (s *Streak) Follow(ctx context.Context, o wiring.Options, published replication.Membership) error {
	names := s.unfollowed(published)
	if len(names) == 0 {
		return nil
	}
	return o.WithSQL(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `/* walferry:set */ set lock_timeout = '1s'; /* walferry:set */ set jit = off`)
		if err == nil {
			err = s.open(ctx, conn, names, "sum(pg_relation_size(relid)) = 0 is true")
		}
		if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == replication.LockNotAvailable {
			err = s.open(ctx, conn, names, "false")
		}
		if err != nil {
			return fmt.Errorf("find out from which transaction on the outbox tables are streamed: %w", err)
		}
		return nil
	})
}

// unfollowed forgets the tables that are not published, and returns the published ones without an open range.
func (s *Streak) unfollowed(published replication.Membership) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.Tables {
		if published[name] == "" {
			delete(s.Tables, name)
			s.encoded, s.changed = nil, true
		}
	}
	for name := range published {
		if t := s.Tables[name]; strings.Contains(name, ".") && (t == nil || !t.XIDs.open()) {
			names = append(names, name)
		}
	}
	return names
}

// open opens the ranges of tables. isEmpty is an SQL condition.
func (s *Streak) open(ctx context.Context, conn *pgx.Conn, names []string, isEmpty string) error {
	var (
		name  string
		oid   uint32
		empty bool
		next  uint64
	)
	rows, _ := conn.Query(ctx, `/* walferry:follow */ `+treesSQL+`select name, root, `+isEmpty+`, `+nextSQL+` from tree group by 1, 2`, names)
	_, err := pgx.ForEachRow(rows, []any{&name, &oid, &empty, &next}, func() error {
		s.checkNext(next)
		s.mu.Lock()
		defer s.mu.Unlock()
		if t := s.Tables[name]; t == nil || t.OID != oid {
			s.Tables[name] = &streamed{OID: oid}
		}
		switch t := s.Tables[name]; {
		case empty:
			t.XIDs = ranges{0}
		case s.Stale == 0:
			t.XIDs.set(next, forever, true)
		}
		s.encoded, s.changed = nil, true
		return nil
	})
	return err
}

// checkNext forgets everything if the server has not used the transaction IDs yet that the streak speaks of: it was restored.
func (s *Streak) checkNext(next uint64) {
	s.mu.Lock()
	restored := next < s.Reached
	s.mu.Unlock()
	if restored {
		s.Forget(0)
	}
}

// Distrust notes that a walsender may ignore added tables if it has decoded a transaction below until, which may be 0. Follow then opens no range
// for a table with rows. It returns the ID that checkpoints must reach before a new walsender can be trusted, or 0. fresh says that the walsender is new.
func (s *Streak) Distrust(until uint64, fresh bool) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if fresh && s.Stale <= s.Reached {
		s.Stale = 0
	}
	s.Stale, s.encoded = max(s.Stale, until), nil
	return s.Stale
}

// doubts are reasons why the xmin of a row may not be that of a transaction in which the slot has sent it.
type doubts struct {
	updated   bool
	rewritten []uint32          // transactions that have changed a column, and so may have rewritten all rows
	created   uint32            // the one of them that has created the table
	attached  map[uint32]uint64 // by partition: the transaction that attached it, with any rows that it had
}

// inspect forgets what does not hold for the server and its tables as they are now, and returns the doubts about each table.
func (s *Streak) inspect(ctx context.Context, conn *pgx.Conn) (map[string]*doubts, error) {
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || server.SystemID != s.SystemID || server.Timeline != s.Timeline {
		return nil, err
	}
	if _, err := conn.Exec(ctx, `set jit = off`); err != nil {
		return nil, err
	}
	var (
		all            = map[string]*doubts{}
		name           string
		root, relation uint32
		updated        bool
		rewritten      []uint32
		created        uint32
		attached, next uint64
	)
	rows, _ := conn.Query(ctx, `/* walferry:doubts */ `+treesSQL+`select name, root, relid, pg_stat_get_tuples_updated(relid) > 0,
		array(select distinct xmin::text::bigint from pg_catalog.pg_attribute where attrelid = root),
		(select xmin::text::bigint from pg_catalog.pg_attribute where attrelid = root and attnum = -1),
		coalesce(`+table.FullXID("attached", "x.n")+`, 0), x.n from tree, `+nextSQL+` as x(n)`, slices.Collect(maps.Keys(s.Tables)))
	_, err = pgx.ForEachRow(rows, []any{&name, &root, &relation, &updated, &rewritten, &created, &attached, &next}, func() error {
		if s.checkNext(next); s.Tables[name].OID != root {
			return nil
		}
		if all[name] == nil {
			all[name] = &doubts{rewritten: rewritten, created: created, attached: map[uint32]uint64{}}
		}
		all[name].updated, all[name].attached[relation] = all[name].updated || updated, attached
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("look up changes of the outbox tables: %w", err)
	}
	return all, nil
}

// hide reports whether a row may never have been streamed although t has its xmin.
func (d *doubts) hide(t *streamed, relation uint32, xid uint64) bool {
	if attached, known := d.attached[relation]; !known || xid <= attached && attached >= t.Checked {
		return true
	}
	return !t.whole() && xid >= t.Checked && (d.updated || slices.Contains(d.rewritten, uint32(xid)))
}

// rewrote reports whether a transaction may have rewritten the table. d may be nil.
func (d *doubts) rewrote(xid uint32) bool {
	return d != nil && xid != d.created && slices.Contains(d.rewritten, xid)
}

// whole reports whether no row of the table can have been left out.
func (t *streamed) whole() bool { return len(t.XIDs) == 1 && t.XIDs[0] == 0 }
