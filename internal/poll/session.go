package poll

import (
	"bytes"
	"context"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// session lasts as long as this instance holds the lease. It is the poller's Output, and the Feed of its outlet.
type session struct {
	*downstream.Session
	runner *Runner
	poller *Poller
	row    *table.Row  // is being published
	done   func(error) // of row
	ticker wait.Ticker // of follow
}

// open checks the tables and the progress, and opens the store and the sink. Meanwhile it keeps the lease.
func (s *session) open(ctx, stop context.Context, db *Database, conn *pgx.Conn, lease *Lease) (err error) {
	opening, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(stop, cancel)()
	s.LimitOpening(ctx)
	defer func() { err = s.EndOpening(ctx, stop, err) }()
	defer s.Background(ctx, lease.Keep)()
	if err := db.Inspect(opening, conn); err != nil {
		return err
	}
	if err := s.checkNoOtherLeader(opening, lease); err != nil {
		return err
	}
	values := state.Values{}
	if s.DB.Store != nil {
		if s.Store, err = s.DB.Store.Acquire(opening, lease.ID); err != nil { // unlike a slot, a name is not unique in its cluster
			return err
		}
		maps.Copy(values, s.Store.Values())
	}
	if err := s.CheckFile(opening); err != nil {
		return err
	}
	if err := s.SeePause(values).Err(); err != nil {
		return err
	}
	accepted, err := lease.Begin(opening, conn, values, s.AcceptsGap)
	if accepted != nil {
		s.DB.Log.Warn().Str("reason", accepted.Reason).Msg("a gap is accepted")
	}
	if err != nil {
		return err
	}
	if err := s.RecordDestination(opening, db.systemID()); err != nil {
		return err
	}
	if err := s.rememberTables(opening, db, values); err != nil {
		return err
	}
	s.AcceptsGap, s.poller = false, NewPoller(lease, values)
	s.poller.SaveEvery, s.poller.Log, s.poller.Failures = s.DB.Checkpoint.Interval, s.DB.Log, s.runner.failures
	s.poller.Ignored, s.poller.Changed = s.Monitor.Rows()
	s.poller.Followed = s.Followed
	var audited []*audit.Table
	if s.DB.Database.Audit {
		audited = database.AuditTables(s.DB.Settings, s.DB.Database.Outbox)
	}
	s.poller.Count(opening, conn, audited)
	s.poller.Watch(opening, conn)
	s.poller.Large = database.LargeRows(s.DB.Settings)
	if err := s.LoadPoison(opening, "", replication.Progress{}); err != nil { // names have no system identifier
		return err
	}
	if err := s.NoteIgnoredTopics(opening); err != nil {
		return err
	}
	s.Parked.Passed()
	opened, err := s.DB.Broker.Open(opening, s.watchedConfig(opening))
	if err != nil {
		return err
	}
	s.Sink = opened
	s.BeforeDecision = s.poller.ExtendBacklog
	s.Prepare(publish.Rules{Save: s.save, Oversized: s.oversized, Decided: s.decided})
	return nil
}

// save implements publish.Rules.Save.
func (s *session) save(l *state.Letter) bool {
	publish.SaveRow(l, s.row)
	return !s.oversized(l.Position)
}

// oversized implements publish.Rules.Oversized.
func (s *session) oversized(event.Position) bool { return s.row.Event.Omitted > 0 }

// decided implements publish.Rules.Decided. A row has no commit time, so a decision for many covers those that waited when the session read it.
func (s *session) decided(cause error, _ time.Time) bool {
	return s.IsDecided(cause, time.Time{}) && !s.poller.Status().CaughtUp
}

// rememberTables stores the names of the tables and their columns, so that a dead letter still belongs to its row after a rename.
func (s *session) rememberTables(ctx context.Context, db *Database, values state.Values) error {
	if s.Store == nil {
		return nil
	}
	memory, names := s.DB.Memory(), map[uint32]string{}
	for i := range db.Tables {
		names[db.Tables[i].OID] = db.Tables[i].Name()
	}
	memory.Load(values)
	// A polled row has no LSN, so it is before the lowest one, at which the former configuration ends.
	memory.Use(db.Tables[0].SystemID, 1, &replication.Publication{Names: names})
	if !memory.Changed() {
		return nil
	}
	return s.Store.Write(ctx, memory.Beside(func(*checkpoint.Checkpoint) state.Values { return state.Values{} })(nil))
}

// Row implements Output.
func (s *session) Row(ctx context.Context, row *table.Row, broken error, done func(error)) error {
	s.row, s.done = row, done
	s.ticker.Wake()
	_, err := s.Publisher.Publish(ctx, &publish.Item{Event: &row.Event, At: time.Now(), Broken: broken})
	return err
}

// FlushLinger implements Output.
func (s *session) FlushLinger() { s.Sink.FlushLinger() }

// Drain implements Output.
func (s *session) Drain(ctx context.Context, cause error) error {
	if s.Failed() != nil {
		return s.Failed()
	}
	s.Monitor.Enter(monitor.Draining)
	if cause != nil {
		s.DrainWithin(ctx) // otherwise the stop has started the timer
	}
	return s.Sink.Flush(ctx)
}

// WithdrawTotals implements downstream.Feed.
func (s *session) WithdrawTotals() { s.poller.WithdrawTotals() }

// Atomic implements downstream.Feed.
func (*session) Atomic() bool { return false }

// Publish implements downstream.Feed.
func (s *session) Publish(ctx context.Context, to sink.Sink, ev *decode.Event, at time.Time) error {
	s.poller.Sending(&s.row.Event)
	return to.Publish(ctx, ev, at, s.done)
}

// AwaitAcks implements downstream.Feed. It also stores the progress. Otherwise a crash would repeat earlier events of a key, and park them after its dead letter.
func (s *session) AwaitAcks(ctx context.Context) error {
	if err := s.Sink.Flush(ctx); err != nil {
		return err
	}
	return s.poller.SaveProgress(ctx)
}

// follow updates status and metrics until ctx ends. It deletes the notes about rows that the poller has passed.
func (s *session) follow(ctx context.Context) error {
	var deleted *halt.Poisoned
	for last := false; !last; {
		last = ctx.Err() != nil
		notes := s.Notes() // before the status, so that CaughtUp is not about an earlier backlog than theirs
		now, oldest := s.poller.Status(), int64(0)
		if !now.Oldest.IsZero() {
			waited := time.Since(now.Oldest) // the wall clock may have been set since
			oldest = time.Now().Add(-waited).UnixMicro()
		}
		s.Monitor.InFlight(now.Unacknowledged, oldest)
		s.reportWait(now.Waits)
		if now.CaughtUp && notes != deleted {
			s.deleteNotes(ctx, notes)
			deleted = notes
		}
		if idle := (Status{CaughtUp: true}); now != idle {
			s.ticker.Wake()
		}
		select {
		case <-ctx.Done():
		case <-s.ticker.Next():
		}
	}
	return nil
}

// deleteNotes deletes notes from the store. If that fails, the next session deletes them.
func (s *session) deleteNotes(ctx context.Context, notes *halt.Poisoned) {
	passed := state.Values{}
	if notes.Note != nil {
		passed[state.HaltKey.Of(s.DB.CheckpointKey())] = nil
	}
	for at := range notes.Decided {
		passed[state.Decisions.Key(at.String()).Of(s.DB.CheckpointKey())] = nil
	}
	if len(passed) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	_ = s.Store.Write(ctx, passed)
}

// reportWait makes the bridge not ready while Postgres holds the poller up.
func (s *session) reportWait(reason string) {
	s.Monitor.Update(func(r *monitor.Record) {
		if reason != "" && r.WaitsFor == "" {
			s.DB.Log.Warn().Msg(reason)
		}
		r.WaitsFor, r.Waits = "", reason
		if reason != "" {
			r.WaitsFor = "postgres"
		}
	})
}

// watchedConfig returns the configuration of the sink. Rows are marked before the broker's ends are stored, so those in memory come first.
func (s *session) watchedConfig(ctx context.Context) broker.Config {
	s.RestoreEnds()
	cfg := s.WithLossWatch(ctx, delivery.Noting(s.DB, s.SinkConfig()))
	maps.Copy(cfg.Ends, s.runner.ends)
	return cfg
}

// Doubt implements downstream.Feed. No position tells which rows are lost. After an error keepEnds tries again.
func (s *session) Doubt(ctx context.Context, _ event.LSN) error {
	s.runner.doubts.Store(true)
	err := New(s.DB).Doubt(ctx)
	s.runner.doubts.Store(err != nil)
	return err
}

// keepEnds stores the ends of the sink until ctx ends, and then once more. An error only makes them older. While a loss is not stored, they stay
// as they are, so that the next process finds it again.
func (s *session) keepEnds(ctx context.Context) error {
	if s.DB.Store == nil {
		return nil
	}
	notes, err := state.SharedNotes(s.DB.Store)
	if err != nil {
		return err
	}
	defer notes.Close()
	for stored, last := map[string][]byte{}, false; !last; {
		wait.For(ctx, s.DB.Checkpoint.Interval)
		last, s.runner.ends = ctx.Err() != nil, s.Ends()
		writing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
		safe := !s.runner.doubts.Load() || s.Doubt(writing, 0) == nil
		for name, end := range s.runner.ends {
			if safe && !bytes.Equal(end, stored[name]) && notes.Put(writing, state.Ends.Key(name).Of(s.DB.CheckpointKey()), end) == nil {
				stored[name] = end
			}
		}
		cancel()
	}
	return nil
}

// checkNoOtherLeader keeps a session from beginning a later timeline while another instance leads on the earlier one.
// Each server has a lease of its own, and the new timeline in the store would end that leader.
func (s *session) checkNoOtherLeader(ctx context.Context, lease *Lease) error {
	server := s.DB.PG.Choice().Server().Timeline
	if s.AcceptsGap || server.ID <= 1 {
		return nil
	}
	history := s.History(ctx)
	hasGap := lease.db.progressCopy(history.Values).Writes > lease.Writes // Lease.Begin reports it
	if !history.Timeline.Before(server) || hasGap {
		return nil
	}
	if leader := s.OtherLeader(ctx); leader != "" {
		return &otherLeaderError{leader}
	}
	return nil
}
