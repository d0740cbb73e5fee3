package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// firstCheckpoint writes the slot's first checkpoint to the store, if one is
// needed.
func (s *setup) firstCheckpoint(ctx context.Context) error {
	if s.dropsSidecar && s.DB.Sidecar.CheckWritable() == nil {
		return s.DB.Sidecar.Remove()
	}
	if !s.needsCheckpoint {
		return nil
	}
	return s.patiently(ctx, s.writeCheckpoint)
}

// patiently repeats a write to the store after temporary errors, for example
// while brokers load their transaction state.
func (s *setup) patiently(ctx context.Context, write func(context.Context) error) error {
	for waits := false; ; waits = true {
		err := write(ctx)
		explained, ok := errors.AsType[*bridge.Error](bridge.Explain(s.DB.Database.Name, err))
		if !ok || explained.Class != bridge.Retry || ctx.Err() != nil {
			return err
		}
		if !waits {
			s.did("waits for " + s.DB.Store.Place() + ": " + err.Error())
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(time.Second):
		}
	}
}

// writeCheckpoint writes a checkpoint at the slot's start LSN, before anything
// is streamed. If an earlier slot left a checkpoint, that one is first saved
// under a name, for `walferry recover --from`.
func (s *setup) writeCheckpoint(ctx context.Context) error {
	slot, err := replication.ReadSlot(ctx, s.conn, s.DB.Database.Slot)
	if err != nil {
		return err
	}
	place, key := s.DB.Store, s.DB.CheckpointKey()
	store, err := place.Acquire(ctx, s.server.SystemID)
	if err != nil {
		return err
	}
	defer store.Close()
	kept := ""
	if store.Values()[key] != nil {
		if err := s.recordLostWAL(ctx, store, slot); err != nil {
			return err
		}
		if kept, err = checkpoint.SaveGap(ctx, store, key); err != nil {
			return err
		}
	} else if err := ignored.Note(ctx, s.DB); err != nil {
		// Beside a checkpoint, a rule that is not stored would count as an
		// edit.
		return err
	}
	// An empty history cannot fail to parse.
	timelines, _ := replication.ParseTimelines(s.server.Timeline, "")
	start := slot.ConfirmedFlush
	server := checkpoint.ServerState{
		Slot: slot.Name, SystemID: s.server.SystemID, Timelines: timelines, Start: start, WALEnd: slot.SnapshotLSN, Membership: s.publication.Membership,
	}
	streak := delivery.Resume(s.DB, store.Values(), server)
	streak.Break()
	if err := streak.Follow(ctx, s.DB, s.publication); err != nil {
		return err
	}
	resume := checkpoint.Resume{From: replication.Progress{Flushed: start}, Snapshot: s.snapshot}
	first := delivery.FirstCheckpoint{Server: server, Publication: s.publication, Resume: resume, Streak: streak}
	// These are stored first, because a second run that finds a checkpoint does
	// not look for them.
	if s.leftOutRows != nil && s.leftOutRows.Rows > 0 {
		if err := store.Write(ctx, s.leftOutRows.Values(s.DB)); err != nil {
			return fmt.Errorf("record the rows that are left out: %w", err)
		}
	}
	// After a gap, or with left-out rows, the tables may have rows that are
	// neither counted nor unsent.
	if kept == "" && s.leftOutRows == nil {
		if first.Totals, err = database.FirstTotals(ctx, s.DB, s.conn, s.publication); err != nil {
			return err
		}
	}
	if err := first.Write(ctx, s.DB, store); err != nil {
		return err
	}
	if kept != "" {
		open := source.OpenGaps(store.Values(), s.DB.CheckpointKey())
		s.did(fmt.Sprintf("kept the checkpoint before the gap as %s: %s", kept, source.HowToCloseGaps(open)))
	}
	s.detail(fmt.Sprintf("wrote the first checkpoint, at %s, to %s", start, place.Place()))
	if kept != "" {
		return nil
	}
	// Services that get their first table now have written no logical messages.
	if !s.DB.Database.PrefixGiven && !s.newTable {
		s.did("logical messages are not published, because messages.prefix is not set")
	}
	return s.noteForeignSlot(ctx)
}

// noteForeignSlot warns that init has adopted a slot which may belong to
// another program. checkUnread may have missed that, because a crash resets the
// statistics that it reads.
func (s *setup) noteForeignSlot(ctx context.Context) error {
	if s.slot == nil {
		return nil
	}
	looksForeign, err := wal.MayAwaitAdoption(ctx, s.DB, s.conn)
	if looksForeign {
		s.did(fmt.Sprintf("note: adopted the existing slot %s, so `walferry drop` removes it. No other program, such as Debezium, may read it now", s.slot.Name))
	}
	return err
}

// recordLostWAL is wal.RecordLostWAL for a gap that is accepted.
func (s *setup) recordLostWAL(ctx context.Context, store checkpoint.Store, slot *replication.Slot) error {
	timelines, err := replication.ReadTimelines(ctx, pg.TargetOf(s.conn), s.server)
	if err != nil {
		return err
	}
	server := checkpoint.ServerState{Slot: slot.Name, SystemID: s.server.SystemID, Timelines: timelines, WALEnd: slot.SnapshotLSN}
	return wal.RecordLostWAL(ctx, s.DB, store, server)
}

// noteOldRows tells the user which outbox tables have rows that are too old for
// the slot to send. It runs after the slot is created, because slot creation
// may wait for transactions that write such rows.
func (s *setup) noteOldRows(ctx context.Context) error {
	tables := s.newToSlot()
	if s.slot == nil || s.needsCheckpoint {
		tables = s.tables
	}
	found, err := s.withRows(ctx, tables)
	if err != nil || len(found) == 0 {
		return err
	}
	if s.keepsGap(ctx) { // the repair that must precede a start deals with the rows
		return nil
	}
	next := ""
	switch {
	case s.omits && s.firstSlot:
		next = ". They are left out: no repair publishes them, and they are not deleted until `walferry settle --assume-delivered`"
		if s.leftOutRows, err = s.listOlder(ctx); err == nil && !s.leftOutRows.ByContent() {
			next += ". They are known only by their transactions: settle or delete them before you update them, rewrite the table or move the database"
		}
	case s.DB.Store != nil && s.DB.AcceptGap && !s.firstSlot:
		// Another line names the command for an accepted gap.
	case s.DB.Store != nil && s.DB.Broker.Traits().OneWriter:
		next = ". To publish them, run the bridge once, stop it, and run `walferry repair`. If consumers do not need them, run `walferry settle --assume-delivered`"
	case s.DB.Store != nil:
		next = ". Once the bridge runs, `walferry repair` publishes them. If consumers do not need them, run `walferry settle --assume-delivered` instead"
	}
	for _, rows := range found {
		s.did("note: " + rows + ". Rows from before walferry had the table, or from before the slot existed, are never sent" + next)
	}
	return err
}

// newToSlot returns the tables that this run has added to the publication, and those that were in it before the
// configuration named them. A bridge has passed the rows of the latter.
func (s *setup) newToSlot() []replication.Table {
	named := map[string]bool{}
	for _, entry := range s.DB.ConfiguredOutbox() {
		named[entry.Table] = true
	}
	streamed := map[string]bool{} // by their rows in the publication, which a renaming does not change
	for _, published := range s.streamed {
		streamed[published] = true
	}

	return slices.DeleteFunc(slices.Clone(s.tables), func(t replication.Table) bool {
		name := t.Schema + "." + t.Name
		wasStreamed := s.streamed == nil || s.streamed[name] != "" || streamed[s.publication.Membership[name]]
		wasAdded := slices.ContainsFunc(s.added, func(added replication.Table) bool { return added.String() == t.String() })
		return !wasAdded && (wasStreamed || !named[name])
	})
}

// keepsGap reports whether a repair must precede the next start, and will
// consider every row. That is so if the stored checkpoint stays, but no bridge
// can continue from it.
func (s *setup) keepsGap(ctx context.Context) bool {
	if s.needsCheckpoint {
		return false
	}
	d, _ := s.DB.Source().Inspect(ctx, s.conn) // `walferry init` reports an error at its end
	return d != nil && d.Continues && d.Unbounded
}

// withRows returns one message for each table that has rows, or that may have
// rows which the connected role cannot read.
func (s *setup) withRows(ctx context.Context, tables []replication.Table) (found []string, err error) {
	if _, err := s.owner.Exec(ctx, "set lock_timeout = '10s'"); err != nil {
		return nil, fmt.Errorf("set lock_timeout: %w", err)
	}
	// Reset the timeout: creating a slot may need to wait longer for locks.
	defer func() { _, _ = s.owner.Exec(ctx, "set lock_timeout = 0") }()
	for _, t := range tables {
		name := t.String()
		ask := func(sql string, args ...any) (yes bool) {
			if err == nil {
				yes, err = s.ask(ctx, "rows of table "+name, "/* walferry:rows */ select "+sql, args...)
			}
			return yes
		}
		existsWith := `exists(select from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = relnamespace where ` + table.Named("$1", "$2") + " and "
		stored := ask(existsWith+"coalesce((select sum(pg_relation_size(relid)) from pg_partition_tree(c.oid)), pg_relation_size(c.oid)) > 0)", t.Schema, t.Name)
		readable := stored && ask(existsWith+"has_schema_privilege(n.oid, 'USAGE') and has_table_privilege(c.oid, 'SELECT') and not row_security_active(c.oid))", t.Schema, t.Name)
		switch {
		case !stored:
		case !readable:
			found = append(found, fmt.Sprintf("%s may have rows, which role %s cannot read", name, s.ownerRole()))
		default:
			var hasRows bool
			err = searchpath.QueryRow(ctx, s.owner, "/* walferry:rows */ select exists(select from "+name+")").Scan(&hasRows)
			if err != nil {
				err = fmt.Errorf("look up rows of table %s: %w", name, err)
			} else if hasRows {
				found = append(found, name+" has rows")
			}
		}
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == pgerrcode.LockNotAvailable {
			return nil, replication.LockedError(ctx, s.owner, name)
		}
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

func (s *setup) countRows(ctx context.Context) (total int64, _ error) {
	for _, q := range s.resolved.Queries() {
		t := database.Published(q.Table)
		var n int64
		exists, err := s.hasTable(ctx, t)
		if exists {
			err = searchpath.QueryRow(ctx, s.owner, "/* walferry:count */ select count(*) from "+t.String()).Scan(&n)
		}
		if err != nil {
			return 0, fmt.Errorf("count the rows of table %s: %w", t, err)
		}
		total += n
	}
	return total, nil
}

// listOlder returns the rows that are too old for the slot, as left-out rows.
// It identifies them by their content if they are few and the role may read
// them, and otherwise by their transaction IDs.
func (s *setup) listOlder(ctx context.Context) (*delivery.LeftOutRows, error) {
	bound, err := s.firstSent(ctx)
	if err != nil {
		return nil, err
	}
	var m *delivery.LeftOutRows
	err = table.Retry(func() (err error) {
		m, err = s.listByContent(ctx, bound)
		return err
	})
	if m != nil || err != nil && !errors.Is(err, table.ErrForbidden) {
		return m, err
	}
	return s.listByTransaction(ctx, bound)
}

// firstSent returns a transaction ID below which the slot sends no row.
// Creating a slot waits for the transactions that are open.
func (s *setup) firstSent(ctx context.Context) (bound uint64, err error) {
	if _, xmax, ok := table.SnapshotLimits(s.snapshot); ok {
		return xmax, nil
	}
	err = s.conn.QueryRow(ctx, `/* walferry:horizon */ select `+table.RunningXID("catalog_xmin", table.SnapshotXmax)+`
		from pg_catalog.pg_replication_slots where slot_name = $1`, s.DB.Database.Slot).Scan(&bound)
	if err != nil {
		return 0, fmt.Errorf("read where slot %q begins: %w", s.DB.Database.Slot, err)
	}
	return bound, nil
}

// listByContent lists the rows below a transaction ID by their content. It
// returns nil if there are too many.
func (s *setup) listByContent(ctx context.Context, bound uint64) (*delivery.LeftOutRows, error) {
	db := s.DB
	snapshot, resolved, err := db.OpenTables(ctx)
	if err != nil {
		return nil, err
	}
	defer snapshot.Close(ctx)
	var (
		queries []table.Query
		total   int64
	)
	for _, q := range resolved.Queries() {
		q.OrderColumn = ""
		q.Where = fmt.Sprintf("%s < %d", table.FullXID("t.xmin", "(select "+table.SnapshotXmax+")"), bound)
		n, err := snapshot.CountUpTo(ctx, q, delivery.MaxNamed+1)
		if total += n; err != nil || total > delivery.MaxNamed {
			return nil, err
		}
		queries = append(queries, q)
	}
	m := delivery.NewLeftOutRows(s.server.SystemID, snapshot.XIDs, total)
	err = snapshot.ReadAll(ctx, queries, func(row *table.Row, _ *table.RowError) error {
		m.Add(row)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return m, nil
}

// listByTransaction lists the rows below a transaction ID without reading them.
func (s *setup) listByTransaction(ctx context.Context, bound uint64) (*delivery.LeftOutRows, error) {
	m := delivery.NewLeftOutRows(s.server.SystemID, "", delivery.MaxNamed+1)
	for _, q := range s.resolved.Queries() {
		var relation uint32
		t := database.Published(q.Table)
		rows, _ := s.conn.Query(ctx, `/* walferry:stored */ select part from pg_catalog.pg_class c,
			unnest(`+table.Tree("c.oid")+`) as part where `+table.Named("$1", "$2"), t.Schema, t.Name) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&relation}, func() error {
			m.AddOlder(t.Schema+"."+t.Name, relation, bound)
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("look up the partitions of table %s: %w", t, err)
		}
	}
	return m, nil
}

// OlderRows describes the outbox tables that already have rows, which a new
// slot would never send. If the slot exists, it returns nothing. It makes no
// changes, and fails on the same preliminary checks as Run. advice is that of
// recovery.RelayAdvice.
func OlderRows(ctx context.Context, db database.DB) (found []string, advice string, err error) {
	s := &setup{target: target{DB: db, did: func(string) {}}}
	defer s.close(ctx)
	if err = commands.Steps(ctx, s.connect, s.checkEdit, s.look, s.checkNotPolled); err == nil && s.slot == nil {
		_, tables := s.DB.Tables()
		found, err = s.withRows(ctx, tables)
	}
	if len(found) > 0 {
		advice, err = recovery.RelayAdvice(ctx, s.DB, s.owner)
	}
	return found, advice, s.failure(ctx, err)
}
