package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/prepared"
)

// Slot is a row of pg_replication_slots.
type Slot struct {
	Name               string
	Active             bool
	ActivePID          string    // PID of the walsender that holds the slot; "" if there is none
	Holder             string    // human-readable description of the connection that holds the slot
	RestartLSN         event.LSN // WAL from here on is kept for the slot
	ConfirmedFlush     event.LSN // confirmed_flush_lsn
	WALStatus          string    // reserved, extended, unreserved, lost
	SafeWALSize        int64     // bytes of WAL that can be written before the slot may be invalidated; -1: no limit
	InvalidationReason string    // why the server invalidated the slot; Postgres 16 and later
	ServerLSN          event.LSN // the end of the server's WAL when the slot was queried
	// WaitsForStandby is true while the walsender waits for the standbys in synchronized_standby_slots to receive the WAL it would send next. This
	// applies to failover slots in Postgres 17 and later. Brief waits also occur with healthy standbys.
	WaitsForStandby bool
	// Busy is true if the walsender is not waiting for WAL, for the client or for a standby. It is then either decoding or hung.
	Busy bool
	// Synchronous is true if synchronous_standby_names has the walsender's application_name, so that each COMMIT may wait for Kafka.
	Synchronous bool
	// Standbys is what that list means for the walsender. With Wildcard, confirmations are rare, and an open transaction delays them: see Accept.
	Standbys StandbyList
	// Snapshot is the result of pg_current_snapshot(), and SnapshotLSN is pg_current_wal_insert_lsn() read just afterwards. So every transaction
	// visible in Snapshot committed before SnapshotLSN. Both are unset on a standby.
	Snapshot    string
	SnapshotLSN event.LSN
	// CatalogAge is the age of the slot's catalog_xmin, in transactions. VACUUM must keep dead catalog rows that far back.
	CatalogAge int64
	// KeepLimit is max_slot_wal_keep_size in bytes, or -1 for no limit. Postgres invalidates a slot that needs more WAL.
	KeepLimit int64
	// IdleLimit is idle_replication_slot_timeout (Postgres 18 and later), or 0 if disabled. Postgres invalidates a slot that is idle for that long.
	IdleLimit time.Duration

	plugin, kind, database string
	twoPhase               bool
	standbyNames           string    // synchronous_standby_names
	accepted               event.LSN // see Accept
	at                     time.Time // when the slot was queried
}

// RestartLag returns how many bytes of WAL the server retains for the slot. It measures disk usage.
func (s *Slot) RestartLag() int64 { return lag(s.ServerLSN, s.RestartLSN) }

// KeepsMuch reports whether the slot keeps more WAL than rare confirmations may cost: 256 MiB, a tenth of its limit, or max_wal_size.
func (s *Slot) KeepsMuch() bool {
	const much = 256 << 20

	kept := s.RestartLag()
	exceedsTenthOfLimit := s.KeepLimit >= 0 && kept > s.KeepLimit/10
	exceedsMaxWALSize := s.WALStatus == "extended"
	return kept > much || exceedsTenthOfLimit || exceedsMaxWALSize
}

// ConfirmedLag returns how many bytes of WAL lie after the slot's Position. It measures delivery lag.
func (s *Slot) ConfirmedLag() int64 { return lag(s.ServerLSN, s.Position()) }

// Position returns how far the slot's reader has come: confirmed_flush_lsn, or what Accept has taken.
func (s *Slot) Position() event.LSN { return max(s.ConfirmedFlush, s.accepted) }

// Accept takes an LSN that the slot's reader would have confirmed without the wildcard, such as that of
// its checkpoint. It does nothing unless s.Standbys is Wildcard.
func (s *Slot) Accept(lsn event.LSN) {
	if s.Standbys == Wildcard {
		s.accepted = lsn
	}
}

func lag(end, at event.LSN) int64 {
	if at == 0 || at > end {
		return 0
	}
	return int64(end - at)
}

// ErrNoSlot means that the replication slot does not exist.
var ErrNoSlot = errors.New("the slot does not exist")

// SlotLostError reports that the server has invalidated a slot, which then sends nothing more.
type SlotLostError struct {
	Slot, Reason string
}

func (e *SlotLostError) Error() string {
	cause := map[string]string{
		"wal_removed":            "the server has removed WAL that was not confirmed",
		"idle_timeout":           "nobody read it for longer than idle_replication_slot_timeout",
		"rows_removed":           "the server has removed rows of the catalog that it needs, while it was a standby",
		"wal_level_insufficient": "the server was a standby of a primary without logical decoding",
	}[e.Reason]
	return fmt.Sprintf("slot %q is lost (%s): %s", e.Slot, e.Reason, cmp.Or(cause, "the server has invalidated it"))
}

// GapError reports that events may be missing: they were not published, and the slot will not send them.
type GapError struct {
	Slot   string
	Reason string
	// From is the last LSN up to which events are known to be published. To is the slot's position, or 0 if that does not bound the gap.
	From, To event.LSN
	// OtherServer is true if the saved position is not part of this server's WAL history. Another server may have that history.
	OtherServer bool
	// OtherCluster is true if the saved position belongs to a different Postgres cluster. From and To are then meaningless.
	OtherCluster bool
	// SlotIntact is true if the slot can still send everything after its own position, even if the checkpoint in Kafka is unusable.
	SlotIntact bool
}

// IsOtherCluster reports whether err says that the saved position is of another cluster than the server.
func IsOtherCluster(err error) bool {
	gap, isGap := errors.AsType[*GapError](err)
	return isGap && gap.OtherCluster
}

func (e *GapError) Error() string {
	if e.OtherCluster {
		return fmt.Sprintf("slot %q: %s", e.Slot, e.Reason)
	}
	where := fmt.Sprintf("after %s", e.From)
	switch {
	case e.To > e.From:
		where = fmt.Sprintf("between %s and %s", e.From, e.To)
	case e.To != 0: // as after a restore: the server may have other events than those that were published up to From
		where = fmt.Sprintf("after %s", e.To)
	}
	return fmt.Sprintf("slot %q: events %s may not have been published: %s", e.Slot, where, e.Reason)
}

// ReadSlot reads the slot's state. It fails with ErrNoSlot when there is none.
func ReadSlot(ctx context.Context, conn *pgx.Conn, name string) (*Slot, error) {
	s := Slot{Name: name, at: time.Now()}
	var application string
	// to_jsonb tolerates missing columns: conflicting is new in Postgres 16, invalidation_reason in 17. pg_stat_replication has more walsender
	// details than pg_stat_activity, but without pg_read_all_stats a role sees only the pid there, even for its own walsender.
	err := prepared.QueryRow(ctx, conn, `/* walferry:slot */ select coalesce(plugin::text, ''), slot_type, coalesce(database::text, ''),
		active, coalesce(active_pid::text, ''), coalesce(restart_lsn, '0/0'), coalesce(confirmed_flush_lsn, '0/0'),
		coalesce(wal_status, ''), coalesce(safe_wal_size, -1),
		coalesce(to_jsonb(s)->>'invalidation_reason', case when to_jsonb(s)->>'conflicting' = 'true' then 'conflict' else '' end),
		coalesce((to_jsonb(s)->>'two_phase')::bool, false),
		case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end,
		case when pg_is_in_recovery() then '' else pg_current_snapshot()::text end,
		case when pg_is_in_recovery() then '0/0' else pg_current_wal_insert_lsn() end,
		concat_ws(' ', 'pid', active_pid, 'application', application_name, 'from ' || host(client_addr), 'since ' || backend_start),
		coalesce(wait_event = 'WaitForStandbyConfirmation', false),
		pid is not null and coalesce(wait_event, '') !~ '^(WalSender|WaitForStandbyConfirmation)',
		coalesce(application_name, ''), current_setting('synchronous_standby_names'),
		coalesce(age(catalog_xmin), 0), pg_size_bytes(current_setting('max_slot_wal_keep_size')),
		coalesce(extract(epoch from current_setting('idle_replication_slot_timeout', true)::interval), 0)::bigint * 1000000000
		from pg_catalog.pg_replication_slots s left join pg_catalog.pg_stat_activity on pid = active_pid where slot_name = $1`, name).
		Scan(&s.plugin, &s.kind, &s.database, &s.Active, &s.ActivePID, &s.RestartLSN, &s.ConfirmedFlush,
			&s.WALStatus, &s.SafeWALSize, &s.InvalidationReason, &s.twoPhase, &s.ServerLSN, &s.Snapshot, &s.SnapshotLSN,
			&s.Holder, &s.WaitsForStandby, &s.Busy, &application, &s.standbyNames, &s.CatalogAge, &s.KeepLimit, &s.IdleLimit)
	if errors.Is(err, pgx.ErrNoRows) {
		err = ErrNoSlot
	}
	if err != nil {
		return nil, fmt.Errorf("read slot %q: %w", name, explainRefusal(ctx, conn, err))
	}
	s.Standbys = ParseStandbyList(s.standbyNames, application)
	s.Synchronous = s.Standbys == NamesIt
	return &s, nil
}

// Check makes sure that the slot can be streamed in this database. Its errors are
// *hint.Error and *SlotLostError.
func (s *Slot) Check(database string) error {
	const other = "set another slot name and run `walferry init`; drop that slot only if nobody needs it"
	switch {
	case s.kind != "logical":
		return hint.Errorf(other, "slot %q is a %s slot", s.Name, s.kind)
	case s.plugin != "pgoutput":
		return hint.Errorf(other, "slot %q uses the output plugin %q, walferry reads pgoutput", s.Name, s.plugin)
	case s.twoPhase:
		return hint.Errorf(other, "slot %q was created with two_phase, and would send transactions before their COMMIT PREPARED", s.Name)
	case s.database != database:
		return hint.Errorf("correct the database in the DSN or the slot's name",
			"slot %q belongs to database %q, the connection is to %q", s.Name, s.database, database)
	case s.WALStatus == "lost" || s.InvalidationReason != "":
		// Postgres 14 and 15 report no reason, but they invalidate a slot only when its WAL was removed.
		return &SlotLostError{s.Name, cmp.Or(s.InvalidationReason, "wal_removed")}
	case s.ConfirmedFlush == 0:
		return hint.Errorf("its creation did not finish: drop it and run `walferry init` again", "slot %q has no confirmed_flush_lsn", s.Name)
	}
	return nil
}

// Advance moves the slot forward, so that it no longer sends transactions that commit before the given LSN. This resets the slot's idle time even if
// it does not move. The server reads the skipped WAL at about 1 GB/s.
func (s *Slot) Advance(ctx context.Context, conn *pgx.Conn, to event.LSN) error {
	to = max(to, s.ConfirmedFlush) // a slot never goes back
	if _, err := conn.Exec(ctx, `/* walferry:advance */ select pg_replication_slot_advance($1, $2::pg_lsn)`, s.Name, to.String()); err != nil {
		return fmt.Errorf("advance slot %q to %s: %w", s.Name, to, err)
	}
	s.ConfirmedFlush = to
	return nil
}

// WasRead reports whether the slot is active or has ever sent a transaction. It relies on statistics that a crash
// resets, but there is no other source.
func (s *Slot) WasRead(ctx context.Context, conn *pgx.Conn) (read bool, err error) {
	err = conn.QueryRow(ctx, `/* walferry:read */ select coalesce(sum(total_txns), 0) > 0 from pg_catalog.pg_stat_replication_slots where slot_name = $1`, s.Name).Scan(&read)
	if err != nil {
		return false, fmt.Errorf("read the statistics of slot %q: %w", s.Name, err)
	}
	return read || s.Active, nil
}

const (
	walPage   = 8192 // XLOG_BLCKSZ; in practice, all Postgres builds use the default
	walHeader = 40   // bytes of the longest page header, SizeOfXLogLongPHD
)

// Reached reports whether at, a confirmed or decoded LSN, covers every commit before lsn, a WAL insert position. If the last WAL record
// ends on a page boundary, the insert position points past the next page's header. An idle server never gets that far, so Reached rounds
// such an lsn down to the page boundary.
func Reached(at, lsn event.LSN) bool {
	if in := lsn % walPage; in <= walHeader {
		lsn -= in
	}
	return at >= lsn
}

// AwaitFree waits until no session holds the slot, or ctx ends. It returns early if the slot cannot be read.
func AwaitFree(ctx context.Context, conn *pgx.Conn, slot string) {
	// A query may outlast ctx for a moment, because Postgres logs an error for one that is cancelled.
	queries, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, cancel) })()
	poll(ctx, func() bool {
		query, cancel := context.WithTimeout(queries, pollTimeout)
		defer cancel()
		pid, err := activePID(query, conn, slot)
		return err != nil || pid == ""
	})
}

// activePID returns only Slot.ActivePID, which costs Postgres much less than ReadSlot. It is "" for a missing slot.
func activePID(ctx context.Context, conn *pgx.Conn, slot string) (pid string, err error) {
	err = conn.QueryRow(ctx, `/* walferry:active */ select coalesce(active_pid::text, '') from pg_catalog.pg_replication_slots where slot_name = $1`, slot).Scan(&pid)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return "", fmt.Errorf("read slot %q: %w", slot, err)
	}
	return pid, nil
}

// checkFree fails as START_REPLICATION would if the slot is in use, but leaves no error in the server's log.
func checkFree(ctx context.Context, conn *pgx.Conn, slot string) error {
	pid, err := activePID(ctx, conn, slot)
	if err != nil || pid == "" {
		return err
	}
	return &pgconn.PgError{Severity: "ERROR", Code: pgerrcode.ObjectInUse, Message: fmt.Sprintf("replication slot %q is active for PID %s", slot, pid)}
}

// poll calls done four times a second until it returns true or ctx ends.
func poll(ctx context.Context, done func() bool) {
	for tick := time.Tick(250 * time.Millisecond); !done(); {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
	}
}
