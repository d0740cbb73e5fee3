package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
)

// SlotCreator creates the initial replication slot, or the replacement for a lost one. The slot is temporary until Persist, so a
// killed process leaves no slot on the server. Postgres drops a temporary slot when its connection ends or gets any server error. A
// SlotCreator is not safe for concurrent use.
type SlotCreator struct {
	Server    Server
	Timelines Timelines
	// Start is the new slot's consistent point: the slot sends the transactions that commit at or after this LSN.
	Start event.LSN
	// Snapshot names an exported snapshot that sees exactly the transactions that committed before Start. It can be imported until the next
	// method call on the SlotCreator.
	Snapshot string
	// WithoutFailover, which the caller may set, keeps Postgres from copying permanent slots to standbys. Patroni copies only such slots.
	WithoutFailover bool

	conn *pgconn.PgConn
	name string // name of the temporary slot
}

// NewSlotCreator opens a replication connection. It fails with pg.ErrOtherServer unless it reaches the given server.
func NewSlotCreator(ctx context.Context, to pg.Target, server Server) (*SlotCreator, error) {
	// While a walsender creates a slot, it accepts only the messages of a stream. This status update confirms nothing.
	whileBusy := appendUpdate(nil, 0, 0, time.Now(), false)
	w, err := connectWalsender(ctx, to, "walferry", whileBusy, server)
	if err != nil {
		return nil, err
	}
	return &SlotCreator{Server: server, Timelines: w.timelines, conn: w.conn, name: "walferry_tmp_" + w.pid}, nil
}

// copySQL copies a logical slot. Its arguments are the source name, the new name, and whether the copy is temporary.
const copySQL = "select lsn from pg_catalog.pg_copy_logical_replication_slot(%s, %s, %t)"

// Create creates a temporary slot. It blocks until all transactions that are currently open have ended, in any database of the server.
// That is a wait for locks, so a lock_timeout would end it.
func (s *SlotCreator) Create(ctx context.Context) error {
	// A status update would start this timeout.
	if _, err := pg.Apply(ctx, s.conn, map[string]string{"wal_sender_timeout": "0"}); err != nil {
		return err
	}
	created, err := pglogrepl.CreateReplicationSlot(ctx, s.conn, pg.QuoteIdentifier(s.name), "pgoutput", pglogrepl.CreateReplicationSlotOptions{
		Temporary: true, Mode: pglogrepl.LogicalReplication, SnapshotAction: "EXPORT_SNAPSHOT",
	})
	if err != nil && ctx.Err() != nil {
		return OpenTransactionsError("a new slot was not created in time: it waits for transactions that were open before")
	}
	if err != nil {
		return fmt.Errorf("create a temporary slot: %w", err)
	}
	s.Snapshot = created.SnapshotName
	s.Start, err = event.ParseLSN(created.ConsistentPoint)
	return err
}

// Persist copies the temporary slot to a permanent slot with the given name, which must be unused. On Postgres 17 and later it then sets failover,
// which a temporary slot cannot have and its copy therefore lacks.
func (s *SlotCreator) Persist(ctx context.Context, slot string) error {
	return s.Copy(ctx, s.name, slot)
}

// Drop drops the temporary slot, if there is one. After Close, the server would do so only a moment later.
func (s *SlotCreator) Drop(ctx context.Context) error {
	if s.Start == 0 {
		return nil
	}
	return pglogrepl.DropReplicationSlot(ctx, s.conn, pg.QuoteIdentifier(s.name), pglogrepl.DropReplicationSlotOptions{})
}

// Copy creates a permanent slot at the position of the slot from, and calls SetFailover. It does not wait for open transactions.
func (s *SlotCreator) Copy(ctx context.Context, from, slot string) error {
	if _, err := s.conn.Exec(ctx, fmt.Sprintf(copySQL, pg.QuoteLiteral(from), pg.QuoteLiteral(slot), false)).ReadAll(); err != nil {
		return fmt.Errorf("create slot %q as a copy of %q: %w", slot, from, err)
	}
	err := s.SetFailover(ctx, slot)
	if sqlState(err) == pgerrcode.UndefinedObject { // as if the slot were dropped a moment later: its next reader reports that
		return nil
	}
	return err
}

// Close closes the connection, which drops the temporary slot. If slot creation was interrupted, Close waits for pgconn to send its cancel request.
// If the process exited first, the server would keep waiting to create the slot.
func (s *SlotCreator) Close(ctx context.Context) {
	pg.Close(ctx, s.conn)
	select {
	case <-s.conn.CleanupDone():
	case <-time.After(5 * time.Second):
	}
}

// copyTimeout is how long copySlot waits for Postgres to drop an abandoned temporary slot of the same name.
const copyTimeout = 10 * time.Second

// roomTimeout is how long copySlot waits for a free slot. Each leader takes one for a moment when it
// checks its retention slot, and that may be the only one.
const roomTimeout = 3 * time.Second

// OpenTransactionsError formats an error for a timeout while waiting for open transactions. Its hint explains how to find and end them.
func OpenTransactionsError(format string, args ...any) error {
	return hint.Errorf("end them, by pg_terminate_backend(pid) or, in its database, by ROLLBACK PREPARED 'gid': "+
		"SELECT pid::text AS pid_or_gid, datname, xact_start FROM pg_catalog.pg_stat_activity WHERE backend_xid IS NOT NULL "+
		"UNION ALL SELECT gid, database, prepared FROM pg_catalog.pg_prepared_xacts ORDER BY xact_start", format, args...)
}

// Failover says how a slot takes part in Postgres' own copying of slots to standbys. Before Postgres 17, only Temporary can be set.
type Failover struct {
	On        bool // standbys with sync_replication_slots copy the slot
	Synced    bool // the slot is such a copy
	Temporary bool // a promotion drops the slot
}

// ReadFailover reads the Failover of a slot. It fails with ErrNoSlot when there is none.
func ReadFailover(ctx context.Context, conn *pgx.Conn, slot string) (f Failover, err error) {
	err = conn.QueryRow(ctx, `/* walferry:failover */ select coalesce((to_jsonb(s)->>'failover')::bool, false), coalesce((to_jsonb(s)->>'synced')::bool, false),
		temporary from pg_catalog.pg_replication_slots s where slot_name = $1`, slot).Scan(&f.On, &f.Synced, &f.Temporary)
	if errors.Is(err, pgx.ErrNoRows) {
		err = ErrNoSlot
	}
	if err != nil {
		return f, fmt.Errorf("read slot %q: %w", slot, err)
	}
	return f, nil
}

// SetFailover turns failover of a slot on, or off if s.WithoutFailover is set. It waits until nobody reads the slot. Before Postgres 17 it
// does nothing.
func (s *SlotCreator) SetFailover(ctx context.Context, slot string) error {
	if s.Server.Version < 170000 {
		return nil
	}
	if _, err := s.conn.Exec(ctx, fmt.Sprintf("ALTER_REPLICATION_SLOT %s (FAILOVER %t)", pg.QuoteIdentifier(slot), !s.WithoutFailover)).ReadAll(); err != nil {
		return fmt.Errorf("slot %q is there, but its failover cannot be set to %t: %w", slot, !s.WithoutFailover, err)
	}
	return nil
}
