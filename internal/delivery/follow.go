package delivery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/replication"
)

// treesSQL begins a query about the tables whose names are in $1, each with its partitions. It needs no right on them,
// and opens none.
const treesSQL = `with recursive tree(name, root, relid, depth) as (
		select name, c.oid, c.oid, 0 from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
		join unnest($1::text[]) as name on name = nspname || '.' || relname where relkind in ('r', 'p')
	union all
		select name, root, inhrelid, depth + 1 from tree join pg_catalog.pg_inherits on inhparent = relid
		join pg_catalog.pg_class c on c.oid = inhrelid and relispartition) `

// nextSQL is the next transaction ID. A snapshot's xmax may be lower than the IDs of running transactions, but age
// counts from the next one.
const nextSQL = `(select x::text::bigint + age(x::xid) from pg_snapshot_xmax(pg_current_snapshot()) as x)`

// Follow opens a range for each published table that has none, and forgets other tables. Call it after the slot exists
// and the publication was checked: then the slot sends the rows of all transactions that begin from now on. Of an empty
// table, it sends all rows.
func (s *Streak) Follow(ctx context.Context, db database.DB, p *replication.Publication) error {
	oids := s.unfollowed(p)
	if len(oids) == 0 {
		return nil
	}
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		err := database.SetForCatalog(ctx, conn)
		if err == nil {
			err = s.openRanges(ctx, conn, oids, "sum(pg_relation_size(relid)) = 0 is true")
		}
		if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == pgerrcode.LockNotAvailable {
			err = s.openRanges(ctx, conn, oids, "false") // the size of a locked table cannot be read
		}
		if err != nil {
			return fmt.Errorf("find out from which transaction on the outbox tables are streamed: %w", err)
		}
		_, _ = s.Look(ctx, conn) // a later call sees the same, but may doubt more rows
		return nil
	})
}

// unfollowed forgets the tables that are not published, and returns the OIDs of the published ones without an open
// range, by name.
func (s *Streak) unfollowed(p *replication.Publication) map[string]uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.Tables {
		if p.Membership[name] == "" {
			delete(s.Tables, name)
			s.encoded = nil
			s.changed = true
		}
	}
	oids := map[string]uint32{}
	for oid, name := range p.Names {
		t := s.Tables[name]
		hasOpenRange := t != nil && t.OID == oid && t.XIDs.open()
		if !hasOpenRange {
			oids[name] = oid
		}
	}
	return oids
}

// openRanges opens a range for each named table. isEmpty is an SQL condition that is true if the table certainly has no
// row.
func (s *Streak) openRanges(ctx context.Context, conn *pgx.Conn, oids map[string]uint32, isEmpty string) error {
	var (
		name  string
		oid   uint32
		empty bool
		next  uint64
	)
	sql := `/* walferry:follow */ ` + treesSQL + `select name, root, ` + isEmpty + ` as empty, ` + nextSQL + ` as next
		from tree group by name, root`
	rows, _ := conn.Query(ctx, sql, slices.Sorted(maps.Keys(oids))) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&name, &oid, &empty, &next}, func() error {
		s.forgetIfRestored(next)
		if oid != oids[name] { // it has just replaced the table that was checked, and may not be published
			return nil
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if t := s.Tables[name]; t == nil || t.OID != oid {
			s.Tables[name] = &tableStreak{OID: oid, Replaces: t != nil}
		}
		switch t := s.Tables[name]; {
		case slices.Contains(s.suspended, oid):
		case empty: // there is no earlier row that the slot could have missed
			t.XIDs = ranges{0}
		case s.Stale == 0:
			t.XIDs.set(next, forever, true)
		}
		s.encoded = nil
		s.changed = true
		return nil
	})
	return err
}

// forgetIfRestored forgets all ranges if the server's next transaction ID is one that the bridge has already passed.
// The server was then restored, and will use those IDs again.
func (s *Streak) forgetIfRestored(next uint64) {
	s.mu.Lock()
	restored := next < s.Reached
	s.mu.Unlock()
	if restored {
		s.Forget(0)
	}
}

// Distrust notes that a walsender may skip added tables if it has decoded a transaction below until, which may be 0.
// Follow then opens no range for a table with rows. It returns the ID that checkpoints must reach before a new
// walsender can be trusted, or 0. fresh says that the walsender is new.
func (s *Streak) Distrust(until uint64, fresh bool) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if fresh && s.Stale <= s.Reached {
		s.Stale = 0
	}
	s.Stale = max(s.Stale, until)
	s.encoded = nil
	return s.Stale
}

// Suspend ends the open range of a table where the bridge stands, and lets Follow open no other in this session. Call
// it before the bridge passes a row that it may not publish. No command has then relied on the range for such a row,
// so settlements stay valid.
func (s *Streak) Suspend(oid uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspended = append(s.suspended, oid)
	for _, t := range s.Tables {
		if t.OID == oid {
			t.XIDs.set(max(s.Reached, t.Checked), forever, false)
		}
	}
	s.encoded = nil
	s.changed = true
}

// whole reports whether the ranges contain every transaction, past and future.
func (t *tableStreak) whole() bool { return len(t.XIDs) == 1 && t.XIDs[0] == 0 }
