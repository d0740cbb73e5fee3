package table

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// Snapshot is a read-only REPEATABLE READ transaction on a connection of its own, so that each Read sees the same rows.
// While it is open, Postgres cannot vacuum newer dead rows. It is not safe for concurrent use.
//
// It gives way once it has kept others waiting behind DDL for three seconds: the transaction ends, and all reads fail.
// It watches for that on a second connection, if it gets one.
type Snapshot struct {
	XIDs string // the result of pg_current_snapshot() in this transaction
	// LSN is pg_current_wal_insert_lsn(), read after taking the snapshot: all visible transactions committed before it.
	// After OpenPooled, it is 0 if the server refuses that function.
	LSN         event.LSN
	CommitTimes bool // track_commit_timestamp is on

	xmax     uint64 // the value of SnapshotXmax
	conn     *pgx.Conn
	abridger *Abridger // of conn
	watch    *watch
}

// settings are the Postgres session settings for reading outbox tables. replication.ConnectToRead adds those that pin
// the text format of values.
var settings = map[string]string{
	"row_security":          "off", // make a query fail if a row-level security policy would hide rows; see Snapshot.failed
	"jit":                   "off", // compiling a statement for thousands of tables would take minutes
	"cursor_tuple_fraction": "1",   // plan for reading all rows, not for the first ones
	"synchronize_seqscans":  "off", // an unsorted read must begin with the same rows if it is repeated: see readEach

	// Rows are read by their places, and no place is read twice.
	"enable_tidscan":           "on",
	"enable_partition_pruning": "on",
	"enable_memoize":           "off",
}

// Open connects to Postgres and begins a read-only transaction. exported names a snapshot exported by another session;
// "" takes a new snapshot.
func Open(ctx context.Context, cfg pg.Target, exported string) (*Snapshot, error) {
	connect := func(ctx context.Context, cfg pg.Target) (*pgx.Conn, error) {
		return cfg.ConnectToRead(ctx, settings)
	}
	return open(ctx, connect, cfg, exported, "")
}

// OpenPooled is Open for a connection that may pass a pooler in transaction mode.
func OpenPooled(ctx context.Context, cfg pg.Target, exported string) (*Snapshot, error) {
	connect := func(ctx context.Context, cfg pg.Target) (*pgx.Conn, error) {
		return cfg.Connect(ctx, pg.Pooled)
	}
	return open(ctx, connect, cfg, exported, "; "+searchpath.Fixed+pg.LocalSettings(settings)+" set local lock_timeout = '10s'")
}

// open makes a Snapshot. set is SQL that follows the beginning of its transaction.
func open(ctx context.Context, connect func(context.Context, pg.Target) (*pgx.Conn, error), cfg pg.Target,
	exported, set string,
) (_ *Snapshot, err error) {
	cfg = cfg.Copy() // the watch uses it later
	s := &Snapshot{abridger: &Abridger{}}
	if s.conn, err = connect(ctx, s.abridger.Configure(cfg)); err != nil {
		return nil, err
	}
	if err = s.begin(ctx, exported, set); err == nil {
		s.watch, err = startWatch(ctx, s.conn, func(ctx context.Context) (*pgx.Conn, error) { return connect(ctx, cfg) })
	}
	if err != nil {
		pg.Disconnect(ctx, s.conn)
		return nil, err
	}
	return s, nil
}

func (s *Snapshot) begin(ctx context.Context, exported, set string) error {
	sql := "begin isolation level repeatable read read only; set local lock_timeout = '10s'" // replication.LockedError reports a lock timeout
	if exported != "" {
		sql += "; set transaction snapshot " + pg.QuoteLiteral(exported)
	}
	if _, err := s.conn.Exec(ctx, sql+set+"; savepoint "+beforeLocks); err != nil {
		return fmt.Errorf("begin a transaction that reads: %w", err)
	}
	err := s.describe(ctx, "pg_current_wal_insert_lsn()")
	if pooled := set != ""; pooled && match.FunctionRefused(err) { // polling needs no function of the WAL
		if _, err = s.conn.Exec(ctx, "rollback to savepoint "+beforeLocks); err == nil {
			err = s.describe(ctx, "'0/0'")
		}
	}
	if err != nil {
		return fmt.Errorf("read the transaction's snapshot: %w", err)
	}
	xmin, xmax, _ := SnapshotLimits(s.XIDs)
	s.xmax = max(xmin, xmax)
	if xmin > xmax { // see SnapshotXmax; Postgres would not accept that text as a snapshot
		s.XIDs = fmt.Sprintf("%d:%[1]d:", xmin)
	}
	if exported != "" {
		return s.awaitCommits(ctx)
	}
	return nil
}

// describe reads the exported fields. lsn is the expression for LSN.
func (s *Snapshot) describe(ctx context.Context, lsn string) error {
	return s.conn.QueryRow(ctx, `/* walferry:snapshot */ select pg_current_snapshot()::text as xids, `+lsn+`::pg_lsn as lsn,
		current_setting('track_commit_timestamp') = 'on' as commit_times`).Scan(&s.XIDs, &s.LSN, &s.CommitTimes)
}

// commitCheckEvery is how often Snapshot.awaitCommits polls pg_locks while it waits for transactions to finish
// committing.
const commitCheckEvery = 10 * time.Millisecond

// awaitCommits waits until all transactions that an exported snapshot sees as committed have released their locks. A
// slot's snapshot is built from WAL commit records, which are written shortly before pg_xact is updated. In between,
// the transaction looks aborted, and its rows would be missed (heapam_visibility.c, HeapTupleSatisfiesMVCC).
func (s *Snapshot) awaitCommits(ctx context.Context) error {
	tick := time.NewTicker(commitCheckEvery)
	defer tick.Stop()
	for {
		var open int
		err := s.conn.QueryRow(ctx, `/* walferry:settle */ select count(*) from pg_catalog.pg_locks l, `+nextXID+`
			where l.locktype = 'transactionid' and l.mode = 'ExclusiveLock' and l.granted
			and pg_visible_in_snapshot((`+RunningXID("l.transactionid", "x.n")+`)::text::xid8, pg_current_snapshot())`).Scan(&open)
		if err != nil || open == 0 {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// Server returns a description of the Postgres server on which the snapshot was taken.
func (s *Snapshot) Server(ctx context.Context) (replication.Server, error) {
	server, err := replication.ReadServer(ctx, s.conn)
	return server, cmp.Or(s.Err(), err)
}

// CheckStorage returns an error if Read cannot visit all rows of the tables, see replication.CheckStorage.
func (s *Snapshot) CheckStorage(ctx context.Context, tables []replication.Table) error {
	return s.With(func(conn *pgx.Conn) error { return replication.CheckStorage(ctx, conn, tables) })
}

// With calls do with the connection of the snapshot, for queries of the catalog.
func (s *Snapshot) With(do func(*pgx.Conn) error) error {
	err := do(s.conn)
	return cmp.Or(s.Err(), err)
}

// Err returns an error if the Snapshot has given way, also after Close. Check it before you record a proof.
func (s *Snapshot) Err() error { return s.watch.err() }

// Close ends the transaction and its connections. It may be called again.
func (s *Snapshot) Close(ctx context.Context) {
	s.watch.stop()
	pg.Disconnect(ctx, s.conn)
}

// SnapshotLimits parses xmin and xmax from a pg_snapshot string. Transactions below xmin had ended; those at or above
// xmax had not.
func SnapshotLimits(text string) (xmin, xmax uint64, ok bool) {
	_, err := fmt.Sscanf(text, "%d:%d:", &xmin, &xmax)
	return xmin, xmax, err == nil && 0 < xmin && xmin <= xmax
}
