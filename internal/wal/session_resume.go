package wal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// resume opens the checkpoint store, which fences earlier writers, and decides
// where the session starts. From then on, checkpoints can be written.
func (s *session) resume(ctx context.Context) error {
	db := &s.outlet.DB
	if db.Store == nil {
		return s.resumeWithoutStore(ctx)
	}
	found := s.serverState()
	if err := s.acquire(ctx); err != nil {
		return err
	}
	if err := s.checkMayPublish(ctx); err != nil {
		return err
	}
	s.output.RestoreEnds()
	k := s.newKeeper()
	db.Memory().Load(s.output.Store.Values())

	last, stored, err := s.lastCheckpoint(ctx)
	if err != nil {
		return err
	}
	r, rewrite, err := s.resumePoint(ctx, last, stored, found)
	if r.LostWAL != (checkpoint.Range{}) {
		s.logLost(last, r.LostWAL)
	}
	if err != nil {
		return err
	}
	if last != nil && last.Timeline < found.Timelines.Current() {
		found.Sent = s.sentOn(last.Timeline)
		if err := s.notePromotion(ctx, found); err != nil {
			return err
		}
	}
	if err := s.prefix.decide(s.output.Store.Values()[db.CheckpointKey()]); err != nil {
		return err
	}
	k.UnknownMessages = s.prefix.isUnknown
	evidenceChanged, err := s.resumeEvidence(ctx, k, last, found)
	if err != nil {
		return err
	}

	// Until the checkpoint is proven to be this server's, only the slot's own
	// LSN is confirmed, even if the stream began later.
	found.Start = s.stream.Confirmed
	if err := k.Begin(ctx, found, r, rewrite || evidenceChanged); err != nil {
		return err
	}
	s.doubt = r
	s.runner.trustsSlot = false
	if r.Doubt == (replication.Transaction{}) {
		// A gap is accepted only at the start, and not if events go missing
		// later.
		s.outlet.AcceptsGap = false
	}
	s.loadIndex(found)
	s.resumed = r.From
	s.checkpoints.keeper.Store(k)
	s.checkpoints.observe(s.report.checked.Load())
	return nil
}

// serverState returns what the stream has found at its start.
func (s *session) serverState() checkpoint.ServerState {
	return checkpoint.ServerState{
		Slot:       s.outlet.DB.Database.Slot,
		SystemID:   s.stream.Server.SystemID,
		Timelines:  s.stream.Timelines,
		Start:      s.stream.Start,
		WALEnd:     s.stream.WALEnd,
		Membership: s.stream.Publication.Membership,
	}
}

// resumeWithoutStore lets the session start where the slot stands.
func (s *session) resumeWithoutStore(ctx context.Context) error {
	if err := s.runner.checkNotPolled(ctx); err != nil {
		return err
	}
	if err := s.outlet.CheckFile(ctx); err != nil {
		return err
	}
	s.outlet.DB.Memory().Use(s.stream.Server.SystemID, s.stream.WALEnd, s.stream.Publication)
	if err := s.prefix.decide(nil); err != nil || s.outlet.DB.Sidecar == "" {
		return err
	}
	return s.resumeSidecar(ctx)
}

// checkMayPublish fails if the configuration does not fit the deployment, or if
// the database is paused. The store must be open.
func (s *session) checkMayPublish(ctx context.Context) error {
	if err := s.outlet.CheckFile(ctx); err != nil {
		return err
	}
	// Another leader may have recorded its destination since this instance has
	// started.
	db := &s.outlet.DB
	recorded := configchange.Deployment{
		InStore:  true,
		Recorded: configchange.RecordIn(s.output.Store.Values(), db.CheckpointKey(), s.stream.Server.SystemID),
		Readers:  []configchange.Reader{{Slot: db.Database.Slot}},
	}
	if err := configchange.Compare(s.outlet.File(), recorded).Err(false); err != nil {
		return err
	}
	return s.outlet.SeePause(s.output.Store.Values()).Err()
}

// newKeeper returns the Keeper that writes the checkpoints of the session.
func (s *session) newKeeper() *checkpoint.Keeper {
	db := &s.outlet.DB
	k := &checkpoint.Keeper{
		Store:              s.output.Store,
		Key:                db.CheckpointKey(),
		Interval:           db.Checkpoint.Interval,
		Kept:               db.IndexKept(),
		Progress:           s.inflight.Progress,
		Waiting:            func() bool { return s.inflight.Pending() > 0 },
		Hurry:              s.hurries,
		Written:            s.checkpointWritten,
		Ends:               s.output.Ends,
		EndIsUrgent:        s.output.NamesNewTopic,
		ConfiguredMessages: db.Database.PrefixGiven,
		Membership:         func() replication.Membership { return s.coverage.publication.Load().Membership },
	}
	if s.txn() != nil {
		s.txn().attach(k)
	}
	return k
}

// logLost logs the WAL that a promotion has taken from checkpoint c.
func (s *session) logLost(c *checkpoint.Checkpoint, lost checkpoint.Range) {
	db := s.outlet.DB
	timeline := s.stream.Timelines.Current()
	if mayHaveHadEvents(db, s.output.Store.Values(), c, s.sentOn(c.Timeline), lost) {
		logLostWAL(db, lost, timeline)
		return
	}
	db.Log.Warn().Stringer("from", lost.From).Stringer("to", lost.To).Uint32("timeline", timeline).
		Msg("a promotion has discarded the WAL of this LSN range, in which no published event is known")
}

// notePromotion is called if the server is on a later timeline than the
// checkpoint.
func (s *session) notePromotion(ctx context.Context, found checkpoint.ServerState) error {
	if err := RecordLostWAL(ctx, s.outlet.DB, s.output.Store, found); err != nil {
		return err
	}
	return retention{s.runner, s}.restore(ctx)
}

// resumeEvidence continues the totals, the streak and the memory of tables and
// prefixes, and lets k store them beside each checkpoint. last may be nil.
// changed says that they must be stored before the first event.
func (s *session) resumeEvidence(ctx context.Context, k *checkpoint.Keeper, last *checkpoint.Checkpoint, found checkpoint.ServerState) (changed bool, _ error) {
	db := &s.outlet.DB
	totals := database.NewTotals(*db)
	if !s.runner.trustsSlot {
		totals.Resume(s.output.Store.Values(), found)
	}
	s.counter.totals = totals
	s.coverage.totals.Store(totals)
	streak, err := s.coverage.resumeStreak(ctx, s.output.Store.Values(), last, found, s.runner.trustsSlot)
	if err != nil {
		return false, err
	}
	if streak.LettersMoved() {
		totals.Withdraw()
	}
	if err := database.UseSources(ctx, *db, s.output.Store.Values(), found, s.stream.Publication); err != nil {
		return false, err
	}
	memory := db.Memory()
	k.Beside = totals.Beside(memory.Beside(streak.Beside))
	k.Changed = totals.Changed
	if len(db.Database.Patterns) > 0 {
		// A command may wait for a new table of a pattern, and no WAL need
		// follow.
		k.Changed = func() bool { return totals.Changed() || streak.Changed() }
	}
	return streak.Changed() || memory.Changed() || totals.Changed(), nil
}

// loadIndex reads the earlier checkpoints of this server, for the age of a
// retention slot.
func (s *session) loadIndex(found checkpoint.ServerState) {
	db := &s.outlet.DB
	every := s.outlet.RetainEvery
	if db.Database.RetentionSlot() == "" {
		every *= 10 // only an orphan would need the entries
	}
	isElsewhere := func(e checkpoint.Entry) bool { return !e.On(found.SystemID, found.Timelines) }
	entries := checkpoint.Index(s.output.Store.Values(), db.CheckpointKey())
	s.index.set(slices.DeleteFunc(entries, isElsewhere), every, db.IndexKept())
}

// acquire opens the checkpoint store. With exactly-once, that opens the sink
// too.
func (s *session) acquire(ctx context.Context) (err error) {
	if s.outlet.DB.ExactlyOnce {
		return s.openExactlyOnce(ctx)
	}
	s.output.Store, err = s.outlet.DB.Store.Acquire(ctx, s.stream.Server.SystemID)
	return err
}

// lastCheckpoint returns the stored checkpoint, or nil. Its list of tables is
// adapted, so that it can be compared with the publication. stored is that list
// as it was read.
func (s *session) lastCheckpoint(ctx context.Context) (c *checkpoint.Checkpoint, stored replication.Membership, err error) {
	values := s.output.Store.Values()
	value := values[s.outlet.DB.CheckpointKey()]
	if value == nil {
		return nil, nil, nil
	}
	if c, err = checkpoint.Parse(value); err != nil {
		return nil, nil, err
	}
	stored = maps.Clone(c.Membership)
	if err := s.outlet.DB.Align(ctx, values, c, s.stream.Publication); err != nil {
		return nil, nil, source.Restart(err) // a migration may have locked the table
	}
	return c, stored, nil
}

// resumePoint returns where the session starts according to the stored
// checkpoint, and whether a new checkpoint must be written first.
func (s *session) resumePoint(ctx context.Context, c *checkpoint.Checkpoint, stored replication.Membership, found checkpoint.ServerState,
) (r checkpoint.Resume, rewrite bool, err error) {
	if c == nil {
		if !s.outlet.DB.AdoptSlot {
			return r, false, s.outlet.DB.NoCheckpoint()
		}
		if err := s.runner.checkNotPolled(ctx); err != nil {
			return r, false, err
		}
		// Beside a checkpoint, a rule that is not stored would count as an
		// edit.
		if err := s.output.NoteIgnoredTopics(ctx); err != nil {
			return r, false, err
		}
		s.outlet.DB.Log.Warn().Stringer("confirmed_lsn", found.Start).Msg("adopted a slot without a checkpoint; what it skipped before is not known")
		return checkpoint.Resume{From: replication.Progress{Flushed: found.Start}}, true, nil
	}
	found.Sent = s.sentOn(c.Timeline)
	r, err = state.Resume(s.outlet.DB.Store, c, found)
	if err == nil && s.runner.trustsSlot {
		return checkpoint.Resume{From: replication.Progress{Flushed: found.Start}}, true, nil
	}
	gap, isGap := errors.AsType[*replication.GapError](err)
	if isGap {
		err := s.outlet.DB.PG.With(ctx, func(conn *pgx.Conn) error { return s.checkNotStale(ctx, conn, c) })
		if errors.Is(err, replication.ErrStreamEnded) {
			err = s.stream.TerminalError()
		}
		if err != nil && s.outlet.Classify(err) == sink.Retry { // let the next session check for a gap
			return r, false, err
		}
	}
	rewrite = r.LostWAL != (checkpoint.Range{})
	if isGap && s.outlet.AcceptsGap {
		name, err := checkpoint.SaveGap(ctx, s.output.Store, s.outlet.DB.CheckpointKey())
		if err != nil {
			return r, false, err
		}
		open := source.OpenGaps(s.output.Store.Values(), s.outlet.DB.CheckpointKey())
		s.outlet.DB.Log.Warn().Str("reason", gap.Reason).Stringer("from", gap.From).Stringer("to", gap.To).Str("checkpoint", name).
			Str("hint", source.HowToCloseGaps(open)).Msg("a gap is accepted: events in it may not have been published")
		return r, true, nil
	}
	if err == nil {
		err = s.coverage.warnOfAdded(ctx, stored, s.stream.Publication)
	}
	isOutdated := c.Timeline != found.Timelines.Current() || !maps.Equal(stored, found.Membership)
	return r, rewrite || isOutdated, err
}

// prove checks that the checkpoint came from this server and not from a disk
// clone, which has the same identifiers. It compares the checkpoint's last
// transaction with next, from the stream. Until they match, no progress is
// confirmed or checkpointed. If the checkpoint came from a clone, the session
// ends, because it may have skipped events that were never published.
func (s *session) prove(next replication.Transaction) {
	if s.doubt.Doubt == (replication.Transaction{}) {
		return
	}
	switch ours, decided := s.doubt.Proves(next); {
	case ours:
		s.doubt.Doubt = replication.Transaction{}
		s.outlet.AcceptsGap = false
		s.checkpoints.keeper.Load().Trust()
	case decided:
		err := s.doubt.Refuted(s.outlet.DB.Database.Slot, s.stream.Confirmed)
		if s.outlet.AcceptsGap {
			s.runner.trustsSlot = true
			err = fmt.Errorf("%w: %w", errAccepted, err)
		}
		s.output.Fail(err)
	}
}

// errAccepted ends a session whose checkpoint belongs to another copy of the
// server, if Options.AcceptGap allows that. The next session ignores the
// checkpoint.
var errAccepted = source.Restart(errors.New("a gap is accepted"))

// errOvertaken ends a session whose predecessor had lost the slot without
// noticing, and has read later WAL by SQL.
var errOvertaken = source.Restart(errors.New("the former holder of the slot has written a checkpoint since this session began"))

// sentOn returns the commit LSN of the last transaction that this process has
// handed to the sink on a timeline, or 0. With exactly-once it is always 0,
// because events that no checkpoint covers were aborted.
func (s *session) sentOn(timeline uint32) event.LSN {
	if s.txn() != nil || s.runner.sent.Timeline != timeline {
		return 0
	}
	return s.runner.sent.CommitLSN
}

// checkNotStale fails if what the session has found at its start, such as the
// end of the WAL, is too old to be compared with c. That happens if the process
// was frozen meanwhile. Call it before a gap is reported.
func (s *session) checkNotStale(ctx context.Context, conn *pgx.Conn, c *checkpoint.Checkpoint) error {
	reached := max(c.Pos, c.OpenCommit)
	err := s.stream.CheckSlotHeld(ctx, conn) // else c may be that of a successor
	if err != nil || !c.Time.After(s.began) || reached <= s.stream.WALEnd {
		return err
	}
	slot, err := replication.ReadSlot(ctx, conn, s.outlet.DB.Database.Slot)
	if err == nil && reached <= slot.ServerLSN {
		return errOvertaken
	}
	return err
}
