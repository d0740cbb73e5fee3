package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/source/wal"
	"github.com/walferry/walferry/replication"
)

// RetentionStatus describes the slot that retains WAL for `walferry replay`: how far back it reaches, and what it costs the server.
type RetentionStatus struct {
	Slot       string    `json:"slot"`
	From       string    `json:"from_lsn,omitempty"`   // commits at or after this LSN can be replayed; empty if the slot cannot be read
	FromTime   time.Time `json:"from_time,omitzero"`   // roughly when the oldest replayable event was published
	WAL        int64     `json:"wal_bytes"`            // bytes of WAL that the server retains for the slot
	CatalogAge int64     `json:"catalog_transactions"` // age, in transactions, of the slot's catalog_xmin, which holds back VACUUM
	Problem    string    `json:"problem,omitempty"`
}

// advanceTimeout limits one advance of the slot that retains WAL for replays. After long downtime, Postgres must read all the WAL written since.
const advanceTimeout = 10 * time.Minute

// retain periodically advances the slot that keeps WAL for replays, until ctx ends. If that slot exists but this process runs without the `retain`
// option, it is reported as orphaned. That happens if the option was turned off, or was turned on after the process started. Errors never end the
// session.
func (s *session) retain(ctx context.Context) error {
	check, orphan := s.advanceRetention, s.db.RetentionSlot() == ""
	if orphan {
		check = s.checkOrphan
	}
	for ; ctx.Err() == nil; s.awaitAdvance(ctx) {
		status := &RetentionStatus{Slot: s.db.RetentionName()}
		checking, cancel := context.WithTimeout(ctx, advanceTimeout)
		err := s.options.WithSQL(checking, func(conn *pgx.Conn) error { return check(checking, conn, status) })
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case orphan && errors.Is(err, replication.ErrNoSlot):
			status = nil // no retention slot exists; keep checking, because `walferry init` may create one
		case orphan && status.From == "":
			continue // the query failed, so it is unknown whether an orphaned retention slot exists
		case err != nil:
			status.Problem = err.Error()
		}
		s.reportRetention(status)
	}
	return nil
}

// awaitAdvance waits until the retention slot is due again: after Options.RetainEvery, or sooner if much WAL is written.
func (b *Bridge) awaitAdvance(ctx context.Context) {
	slack := event.LSN(config.RetainSlack(b.db.Retain))
	if slack == 0 {
		pause(ctx, b.options.RetainEvery)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, b.options.RetainEvery)
	defer cancel()
	end := func() event.LSN { return cmp.Or(b.watcher.Report(), &guard.Report{}).ServerLSN }
	for due := end() + slack; ctx.Err() == nil && end() < due; {
		pause(ctx, time.Second)
	}
}

// retainWithoutStream applies retain.max_bytes while no session streams, until ctx ends. Otherwise a pause, a halt or an outage would add its
// backlog to the WAL that is kept for replays.
func (b *Bridge) retainWithoutStream(ctx context.Context) error {
	if b.db.RetentionSlot() == "" || b.db.Retain.MaxBytes == 0 {
		return nil
	}
	for b.awaitAdvance(ctx); ctx.Err() == nil; b.awaitAdvance(ctx) {
		if state := b.Status().State; state == Streaming || state == Draining || state == OnStandby {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, advanceTimeout)
		if err := b.options.WithSQL(limited, func(conn *pgx.Conn) error { return b.advanceToSize(limited, conn) }); err != nil {
			b.log.Debug().Err(err).Msg("the retention slot could not be advanced")
		}
		cancel()
	}
	return nil
}

// advanceToSize advances the retention slot as far as retain.max_bytes requires, but not past the slot of the events.
func (b *Bridge) advanceToSize(ctx context.Context, conn *pgx.Conn) error {
	events, err := replication.ReadSlot(ctx, conn, b.db.Slot)
	if err != nil {
		return err
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	slot, err := replication.ReadSlot(ctx, conn, b.db.RetentionSlot())
	if err != nil {
		return err
	}
	to := min(sizeLimit(b.db.Retain, slot.ServerLSN), events.ConfirmedFlush)
	if err := cmp.Or(events.Check(server.Database), slot.Check(server.Database)); err != nil || to <= slot.ConfirmedFlush {
		return err
	}
	return wal.FreeBefore(ctx, conn, &server, slot, b.db.Publication, to)
}

// reportRetention stores the retention slot's status, and logs its problem unless that is unchanged.
func (s *session) reportRetention(status *RetentionStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if status != nil && status.Problem != "" && (s.status.Retention == nil || s.status.Retention.Problem != status.Problem) {
		s.log.Warn().Str("retention_slot", status.Slot).Str("problem", status.Problem).Str("wal", humanize.IBytes(uint64(status.WAL))).
			Msg("the retention slot needs attention; publishing is not affected")
	}
	s.status.Retention = status
}

// advanceRetention advances the retention slot as far as retain.max_bytes and max_age require, but never past unpublished events.
func (s *session) advanceRetention(ctx context.Context, conn *pgx.Conn, status *RetentionStatus) error {
	slot, err := replication.ReadSlot(ctx, conn, status.Slot)
	if errors.Is(err, replication.ErrNoSlot) {
		return fmt.Errorf("%w: run `walferry init` to create it; until then no WAL is kept for `walferry replay`", err)
	}
	if err != nil {
		return err
	}
	if err := slot.Check(s.stream.Server.Database); err != nil {
		return fmt.Errorf("%w; run `walferry init` to create a new one; earlier events cannot be replayed", err)
	}
	to := s.retainFrom(time.Now(), slot.ServerLSN)
	// If idle_replication_slot_timeout is set, call Advance even without progress, or Postgres would invalidate the slot as idle.
	if to > slot.ConfirmedFlush || slot.IdleLimit > 0 {
		err = wal.FreeBefore(ctx, conn, &s.stream.Server, slot, s.db.Publication, to)
		if advanced, readErr := replication.ReadSlot(ctx, conn, status.Slot); readErr == nil { // for its restart_lsn
			slot = advanced
		}
	}
	status.describe(slot)
	status.FromTime = s.lastEntry(func(e *checkpoint.Entry) bool { return e.Pos <= slot.ConfirmedFlush }).Time
	return cmp.Or(err, RetentionRisk(slot, s.db.Retain, s.options.RetainEvery))
}

// checkOrphan looks for a leftover retention slot that nothing advances. It returns an error with advice if there is one, and ErrNoSlot if not.
func (s *session) checkOrphan(ctx context.Context, conn *pgx.Conn, status *RetentionStatus) error {
	slot, err := replication.ReadSlot(ctx, conn, status.Slot)
	if err != nil {
		return err
	}
	if slot.Active || slot.Check(s.stream.Server.Database) != nil { // something else is using the slot, or it retains no WAL
		return replication.ErrNoSlot
	}
	status.describe(slot)
	return fmt.Errorf("nothing advances slot %[1]q, because this process started without retain: Postgres keeps all WAL after it, until the disk is full. "+
		"If the configuration has retain now, restart `walferry run`. If not, and nothing else reads the slot: SELECT pg_drop_replication_slot('%[1]s')", slot.Name)
}

func (r *RetentionStatus) describe(slot *replication.Slot) {
	r.From, r.WAL, r.CatalogAge = slot.ConfirmedFlush.String(), slot.RestartLag(), slot.CatalogAge
}

// retainFrom returns the LSN before which no WAL has to be kept. end is the end of WAL.
func (s *session) retainFrom(now time.Time, end event.LSN) (from event.LSN) {
	limits := s.db.Retain
	from = sizeLimit(limits, end)
	if limits.MaxAge > 0 {
		from = max(from, s.lastEntry(func(e *checkpoint.Entry) bool { return now.Sub(e.Time) >= limits.MaxAge }).Pos)
	}
	return min(from, s.confirmable())
}

// sizeLimit returns the LSN that is retain.max_bytes before the end of WAL, or 0.
func sizeLimit(limits config.Retain, end event.LSN) event.LSN {
	if size := event.LSN(limits.MaxBytes); size > 0 && end > size {
		return end - size // need not be a WAL record boundary, because nothing streams from the retention slot
	}
	return 0
}

// remember adds checkpoint c to the in-memory time-to-LSN index, and drops expired entries. The caller must hold s.mu.
func (s *session) remember(c *checkpoint.Checkpoint) {
	if n := len(s.index); s.db.RetentionSlot() == "" || n > 0 && c.Time.Sub(s.index[n-1].Time) < s.options.RetainEvery {
		return
	}
	oldest := c.Time.Add(-max(checkpoint.IndexKept, s.options.IndexKept()))
	s.index = slices.DeleteFunc(append(s.index, c.Entry()), func(e checkpoint.Entry) bool { return e.Time.Before(oldest) })
}

// lastEntry returns the newest matching entry of the time-to-LSN index, or the zero Entry if none matches.
func (s *session) lastEntry(matches func(*checkpoint.Entry) bool) (last checkpoint.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.index {
		if matches(&s.index[i]) {
			last = s.index[i]
		}
	}
	return last
}

// RetentionRisk returns an error if server settings may invalidate the slot that retains WAL for replays. every is the time between its advances.
func RetentionRisk(slot *replication.Slot, limits config.Retain, every time.Duration) error {
	// The slot also keeps what is written between two advances, and the WAL back to its restart point.
	peak := int64(limits.MaxBytes) + config.RetainSlack(limits) + slot.RestartLag() - slot.ConfirmedLag()
	switch {
	case slot.KeepLimit >= 0 && limits.MaxBytes == 0:
		return fmt.Errorf("max_slot_wal_keep_size is %s: slot %q is lost if retain.max_age needs more WAL; set retain.max_bytes to less than that", humanize.IBytes(uint64(slot.KeepLimit)), slot.Name)
	case slot.KeepLimit >= 0 && int64(limits.MaxBytes) >= slot.KeepLimit:
		return fmt.Errorf("max_slot_wal_keep_size is %s, and retain.max_bytes is not less: slot %q is lost if it needs as much WAL; set retain.max_bytes to less than that", humanize.IBytes(uint64(slot.KeepLimit)), slot.Name)
	case slot.KeepLimit >= 0 && peak >= slot.KeepLimit:
		return fmt.Errorf("max_slot_wal_keep_size is %s, and slot %q may need %s, which is retain.max_bytes and the WAL between two advances: "+
			"it is lost then; lower retain.max_bytes", humanize.IBytes(uint64(slot.KeepLimit)), slot.Name, humanize.IBytes(uint64(peak)))
	case slot.IdleLimit > 0 && slot.IdleLimit < 3*every:
		return fmt.Errorf("idle_replication_slot_timeout is %s: slot %q may be lost, because walferry uses it only every %s; set the timeout to %s or more", slot.IdleLimit, slot.Name, every, 3*every)
	}
	return nil
}
