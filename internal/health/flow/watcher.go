package flow

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// Watcher samples a slot and keeps it from idling out, whatever its bridge does.
// It has a connection only while no session offers what it needs.
type Watcher struct {
	// Compared, if not nil, is called after each look that follows another one. progressed says that
	// the source's holder has stored progress since that look, or had caught up. Set it before Run.
	Compared func(earlierLook time.Time, progressed bool)

	target  Target
	own     func() Own
	offered chan *replication.Slot
	report  atomic.Pointer[Report]

	running sync.Mutex // Run holds it, and uses the rest
	journal journal
	conn    *pgx.Conn
	used    time.Time // when conn was last used
	asked   time.Time // when the oldest transaction was last asked for
	samples []Sample
	meter   lagMeter
	stall   *Report // the last report, if it is a stall
	carried bool    // samples and stall are those of an earlier Watcher

	keptAlive time.Time // when keepAlive last looked at the slots
	refused   bool      // Postgres has refused that
}

const (
	lookEvery      = 5 * time.Second
	lateAfter      = 7 * time.Second // a session offers a sample every 5 s
	queryTimeout   = 5 * time.Second
	connectTimeout = 20 * time.Second // for all hosts of a DSN
	// askStoreAfter is how long WAL waits for another instance before its checkpoint is read.
	askStoreAfter = 15 * time.Second
)

// NewWatcher returns a Watcher that logs what changes.
func NewWatcher(t Target, own func() Own, log zerolog.Logger) *Watcher {
	return &Watcher{target: t, own: own, offered: make(chan *replication.Slot, 1), journal: journal{log: log}}
}

// Report returns the latest judgement, which the caller must not change. It is nil after Run, and before it unless there is a stall.
func (w *Watcher) Report() *Report { return w.report.Load() }

// Succeed makes w hold on to a stall that an earlier Watcher has seen, until something moves. That one must have been told to end. Call it before Run.
func (w *Watcher) Succeed(earlier *Watcher) {
	earlier.running.Lock()
	defer earlier.running.Unlock()
	if earlier.target.Slot != w.target.Slot || (earlier.target.Rows == nil) != (w.target.Rows == nil) {
		return
	}
	w.meter = earlier.meter
	if earlier.stall == nil {
		return
	}
	w.samples, w.stall, w.journal.stall, w.carried = slices.Clone(earlier.samples), earlier.stall, earlier.journal.stall, true
	w.report.Store(w.stall)
}

// Offer hands over a slot that a session has just read. It does not block.
func (w *Watcher) Offer(slot *replication.Slot) {
	select {
	case w.offered <- slot:
	default:
	}
}

// Run watches until ctx ends. It returns nil.
func (w *Watcher) Run(ctx context.Context) error {
	w.running.Lock()
	defer w.running.Unlock()
	if !w.carried {
		w.samples, w.stall = nil, nil
		w.report.Store(blindReport("Postgres has not been asked yet"))
	}
	w.carried = false
	defer w.report.Store(nil)
	defer w.disconnect(ctx)
	due := time.NewTimer(time.Second) // by then, a session has usually made its offer
	defer due.Stop()
	for {
		var slot *replication.Slot
		select {
		case <-ctx.Done():
			return nil
		case slot = <-w.offered:
			due.Reset(lateAfter)
		case <-due.C:
			due.Reset(lookEvery)
		}
		report := w.look(ctx, slot)
		if ctx.Err() != nil {
			return nil
		}
		w.report.Store(report)
		w.stall = nil
		if report.Progress.Is(Stalled) {
			w.stall = report
		}
		w.journal.note(report, time.Now())
		if time.Since(w.used) > lookEvery {
			w.disconnect(ctx)
		}
	}
}

// blindReport returns the report of a look that has no sample.
func blindReport(why string) *Report {
	return &Report{Progress: *Judge(Facts{Watch: &Watch{Problem: why}}), Blind: true}
}

// look takes a sample, and judges. If slot is nil, it reads it.
func (w *Watcher) look(ctx context.Context, slot *replication.Slot) *Report {
	var rows *Rows
	if slot == nil {
		what := "the slot"
		err := w.query(ctx, func(ctx context.Context) (err error) {
			if w.target.Rows == nil {
				slot, err = replication.ReadSlot(ctx, w.conn, w.target.Slot)
			} else {
				slot = &replication.Slot{}
				rows, err = w.target.Rows(ctx, w.conn)
			}
			return err
		})
		if w.target.Rows != nil {
			what = "the polled tables"
		}
		if err != nil {
			w.samples = nil // another server may answer next
			if errors.Is(err, replication.ErrNoSlot) && w.own().Idle && (w.Report().Progress.SlotLost || w.target.checkpoint(ctx) != nil) {
				return &Report{Progress: *Judge(Facts{Deployment: w.target.Deployment, Watch: &Watch{Dropped: true}})}
			}
			return blindReport(what + " cannot be read: " + err.Error())
		}
		w.target.AcceptCheckpoint(ctx, slot)
	}
	w.samples = append(w.samples, Sample{At: time.Now(), Slot: *slot, Rows: rows, Own: w.own()})
	s := &w.samples[len(w.samples)-1]
	s.Slot.Snapshot = "" // it may be large
	switch {
	case s.Own.Session:
		s.Stored = s.Own.Stored
	case s.Slot.Active && !s.ours() && s.At.Sub(w.samples[stillSince(w.samples)].At) >= askStoreAfter:
		if c := w.target.checkpoint(ctx); c != nil {
			s.Stored = c.Progress()
		} else {
			s.Blind = true
		}
	}
	if s.Slot.Busy && s.At.Sub(w.samples[stillSince(w.samples)].At) >= w.target.Patience-lateAfter {
		s.Works = w.works(ctx, s.Slot.ActivePID)
	}
	if w.mayAwaitStandby(s) {
		s.CommitWaits = w.commitWaits(ctx)
	}
	if suspectsTransaction(w.samples) {
		s.Oldest = w.oldest(ctx)
	}
	if n := len(w.samples); n > 1 && w.Compared != nil {
		w.Compared(w.samples[n-2].At, unstoredSince(w.samples[n-2:]) > 0)
	}
	lag := w.meter.add(s)
	retained := w.retained(ctx, s)
	expiry := w.keepAlive(ctx, s)
	w.samples = forget(w.samples)
	report := reportOf(w.target.Deployment, &Watch{Samples: w.samples, Patience: w.target.Patience, Expiry: expiry})
	report.Lag = lag
	report.Retained = retained
	return &report
}

// retained returns Report.Retained.
func (w *Watcher) retained(ctx context.Context, s *Sample) int64 {
	if w.target.Retention == "" || s.Own.Session || w.conn == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	slot, err := replication.ReadSlot(ctx, w.conn, w.target.Retention)
	if err != nil { // a session reports that
		return 0
	}
	return slot.RestartLag()
}

// works reports whether a busy walsender decodes. Without an answer, it may.
func (w *Watcher) works(ctx context.Context, pid string) (yes bool) {
	err := w.query(ctx, func(ctx context.Context) (err error) {
		yes, err = works(ctx, w.conn, pid)
		return err
	})
	if err != nil {
		w.journal.log.Debug().Err(err).Msg("it is unknown whether the walsender works")
	}
	return yes || err != nil
}

// mayAwaitStandby reports whether a store in Postgres may be silent for lack of a synchronous standby.
func (w *Watcher) mayAwaitStandby(s *Sample) bool {
	still := s.At.Sub(w.samples[stillSince(w.samples)].At)
	return s.Own.Waits == Store && s.Slot.Standbys != replication.EmptyList && still >= askStoreAfter
}

// commitWaits returns Sample.CommitWaits. Each role sees what its own sessions wait for, such as those of the store.
func (w *Watcher) commitWaits(ctx context.Context) (yes bool) {
	err := w.query(ctx, func(ctx context.Context) error {
		return w.conn.QueryRow(ctx, `/* walferry:syncrep */ select exists (select from pg_catalog.pg_stat_activity
			where wait_event = 'SyncRep' and query_start < now() - interval '2 seconds')`).Scan(&yes)
	})
	if err != nil {
		w.journal.log.Debug().Err(err).Msg("it is unknown whether a COMMIT waits for a standby")
	}
	return yes
}

// oldest returns the oldest open transaction for the last sample, or nil.
func (w *Watcher) oldest(ctx context.Context) *Transaction {
	var before *Transaction
	if n := len(w.samples); n > 1 {
		before = w.samples[n-2].Oldest
	}
	since := time.Since(w.asked)
	if since < lookEvery/2 { // with a short wal_sender_timeout, a session offers more often
		return before
	}
	w.asked = time.Now()
	var open []Transaction
	err := w.query(ctx, func(ctx context.Context) (err error) {
		open, err = OpenTransactions(ctx, w.conn, 1)
		return err
	})
	if len(open) == 0 {
		if err != nil {
			w.journal.log.Debug().Err(err).Msg("the transaction that holds the slot back cannot be named")
		}
		return nil
	}
	t := &open[0]
	if t.Grant != "" && before != nil && before.XID == t.XID {
		t.Seconds = before.Seconds + since.Seconds()
	}
	return t
}

// query calls do with w.conn open.
func (w *Watcher) query(ctx context.Context, do func(context.Context) error) (err error) {
	if w.conn == nil {
		connecting, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		if w.conn, err = w.target.Connect(connecting); err != nil {
			return err
		}
	}
	limited, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if err = do(limited); err != nil {
		w.disconnect(ctx)
	}
	w.used = time.Now()
	return err
}

func (w *Watcher) disconnect(ctx context.Context) {
	if w.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = w.conn.Close(ctx) // it has no open transaction
	w.conn = nil
}

// Postgres 18 invalidates a slot that nobody has used for idle_replication_slot_timeout. A bridge has no session during a pause or a halt, and
// after an error. So its Watcher uses the slots, by a peek that ends after one record of WAL. A peek confirms nothing.

// keepAliveSQL peeks into a slot that has been idle for a quarter of the timeout. That holds the slot for a moment, so it is not done more often.
const keepAliveSQL = `/* walferry:alive */ select count(*) from pg_catalog.pg_replication_slots s,
	lateral pg_catalog.pg_logical_slot_peek_binary_changes(s.slot_name, s.restart_lsn, 1, 'proto_version', '1', 'publication_names', $2)
	where slot_name = $1 and database = current_database() and plugin = 'pgoutput' and not active and invalidation_reason is null
		and inactive_since < clock_timestamp() - current_setting('idle_replication_slot_timeout')::interval / 4`

// keepAlive keeps the slots from idling out. It returns nil unless Postgres refuses that for the slot of the events, which nobody reads.
func (w *Watcher) keepAlive(ctx context.Context, s *Sample) *Expiry {
	slot := &s.Slot
	due := w.refused || time.Since(w.keptAlive) >= slot.IdleLimit/8
	if slot.IdleLimit == 0 || s.invalidated() || !due {
		return nil
	}
	w.keptAlive = time.Now()
	w.refused = false
	if w.target.Retention != "" {
		_ = w.peek(ctx, w.target.Retention) // the next session reports it if that slot is lost
	}
	if slot.Active {
		return nil
	}
	e, ok := errors.AsType[*pgconn.PgError](w.peek(ctx, w.target.Slot))
	if !ok || e.Code == pgerrcode.ObjectInUse {
		return nil
	}
	w.refused = true
	return &Expiry{When: w.deadline(ctx, slot), Refusal: e.Message}
}

func (w *Watcher) peek(ctx context.Context, slot string) error {
	err := w.query(ctx, func(ctx context.Context) error {
		_, err := w.conn.Exec(ctx, keepAliveSQL, slot, pg.QuoteIdentifier(w.target.Publication))
		return err
	})
	if err != nil {
		w.journal.log.Debug().Err(err).Str("idle_slot", slot).Msg("the slot could not be kept in use")
	}
	return err
}

// deadline says when the slot's idle timeout ends.
func (w *Watcher) deadline(ctx context.Context, slot *replication.Slot) string {
	var since time.Time
	err := w.query(ctx, func(ctx context.Context) error {
		return w.conn.QueryRow(ctx, `/* walferry:idle */ select inactive_since from pg_catalog.pg_replication_slots where slot_name = $1`, slot.Name).Scan(&since)
	})
	if err != nil {
		return slot.IdleLimit.String() + " after its last use"
	}
	return "after " + since.Add(slot.IdleLimit).UTC().Format(time.RFC3339)
}
