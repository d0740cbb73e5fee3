package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// resume opens the checkpoint store, which fences earlier writers, and decides where the session starts.
func (s *session) resume(ctx context.Context) error {
	memory := s.outlet.DB.Memory()
	if s.outlet.DB.Store == nil {
		if err := s.runner.checkNotPolled(ctx); err != nil {
			return err
		}
		if err := s.outlet.CheckFile(ctx); err != nil {
			return err
		}
		memory.Use(s.stream.Server.SystemID, s.stream.WALEnd, s.stream.Publication)
		return s.checkSources(nil)
	}
	found := checkpoint.ServerState{
		Slot: s.outlet.DB.Database.Slot, SystemID: s.stream.Server.SystemID, Timelines: s.stream.Timelines,
		Start: s.stream.Start, WALEnd: s.stream.WALEnd, Membership: s.stream.Publication.Membership,
	}
	key := s.outlet.DB.CheckpointKey()
	if err := s.acquire(ctx); err != nil {
		return err
	}
	if err := s.outlet.CheckFile(ctx); err != nil {
		return err
	}
	recorded := edit.Deployment{InStore: true, Recorded: edit.RecordIn(s.output.Store.Values(), key, found.SystemID), Readers: []edit.Reader{{Slot: found.Slot}}}
	if err := edit.Compare(s.outlet.File(), recorded).Err(false); err != nil { // another leader may have recorded it since this instance has started
		return err
	}
	if err := s.outlet.SeePause(s.output.Store.Values()).Err(); err != nil {
		return err
	}
	s.output.RestoreEnds()
	k := &checkpoint.Keeper{
		Ends: s.output.Ends, Store: s.output.Store, Key: key, Interval: s.outlet.DB.Checkpoint.Interval,
		Progress: s.inflight.Progress, Written: s.checkpointed, Kept: s.outlet.DB.IndexKept(), Hurry: s.hurries,
		EndIsUrgent:        s.output.NamesNewTopic,
		Waiting:            func() bool { return s.inflight.Pending() > 0 },
		ConfiguredMessages: s.outlet.DB.Database.PrefixGiven,
		Membership:         func() replication.Membership { return s.coverage.publication.Load().Membership },
	}
	if s.txn() != nil {
		s.txn().attach(k)
	}
	memory.Load(s.output.Store.Values())
	last, stored, err := s.lastCheckpoint(ctx)
	if err != nil {
		return err
	}
	r, rewrite, err := s.resumePoint(ctx, last, stored, found)
	if err != nil {
		return err
	}
	laterTimeline := last != nil && last.Timeline < found.Timelines.Current()
	if laterTimeline {
		found.Sent = s.sentOn(last.Timeline)
		if err := RecordLostWAL(ctx, s.outlet.DB, s.output.Store, found); err != nil {
			return err
		}
	}
	if laterTimeline && s.outlet.DB.Database.RetentionSlot() != "" {
		s.runner.promoted.Store(true)
	}
	if err := s.checkSources(s.output.Store.Values()[key]); err != nil {
		return err
	}
	totals := database.NewTotals(s.outlet.DB)
	if !s.runner.trustsSlot {
		totals.Resume(s.output.Store.Values(), found)
	}
	s.counter.totals = totals
	s.coverage.totals.Store(totals)
	streak, err := s.coverage.resumeStreak(ctx, s.output.Store.Values(), last, found, s.runner.trustsSlot)
	if err != nil {
		return err
	}
	if streak.LettersMoved() {
		totals.Withdraw()
	}
	if err := database.UseSources(ctx, s.outlet.DB, s.output.Store.Values(), found, s.stream.Publication); err != nil {
		return err
	}
	k.Beside = totals.Beside(memory.Beside(streak.Beside))
	k.Changed = totals.Changed
	if len(s.outlet.DB.Database.Patterns) > 0 { // a command may wait for a new match, and no WAL need follow
		k.Changed = func() bool { return totals.Changed() || streak.Changed() }
	}
	k.UnknownMessages = s.asksPrefix
	besideChanged := streak.Changed() || memory.Changed() || totals.Changed()
	found.Start = s.stream.Confirmed // until the checkpoint is proven to be this server's, confirm only this LSN, even if streaming began later
	if err := k.Begin(ctx, found, r, rewrite || besideChanged); err != nil {
		return err
	}
	s.doubt = r
	s.runner.trustsSlot = false
	if r.Doubt == (replication.Transaction{}) {
		s.outlet.AcceptsGap = false // Options.AcceptGap applies only at startup, not to events that go missing later
	}
	if s.outlet.DB.Database.RetentionSlot() != "" {
		elsewhere := func(e checkpoint.Entry) bool { return !e.On(found.SystemID, found.Timelines) }
		s.index.set(slices.DeleteFunc(checkpoint.Index(s.output.Store.Values(), key), elsewhere), s.outlet.RetainEvery, s.outlet.DB.IndexKept())
	}
	s.resumed = r.From
	s.keeper.Store(k)
	s.observe()
	return nil
}

// acquire opens the checkpoint store. With exactly-once, that opens the sink too.
func (s *session) acquire(ctx context.Context) (err error) {
	if s.outlet.DB.ExactlyOnce {
		return s.openExactlyOnce(ctx)
	}
	s.output.Store, err = s.outlet.DB.Store.Acquire(ctx, s.stream.Server.SystemID)
	return err
}

// lastCheckpoint returns the stored checkpoint, made comparable with the publication, or nil. stored is its original membership.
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

// resumePoint returns where the session starts according to the stored checkpoint, and whether a new checkpoint must be written first.
func (s *session) resumePoint(ctx context.Context, c *checkpoint.Checkpoint, stored replication.Membership, found checkpoint.ServerState,
) (r checkpoint.Resume, rewrite bool, err error) {
	if c == nil {
		if !s.outlet.DB.AdoptSlot {
			return r, false, s.outlet.DB.NoCheckpoint()
		}
		if err := s.runner.checkNotPolled(ctx); err != nil {
			return r, false, err
		}
		if err := s.output.NoteIgnoredTopics(ctx); err != nil { // beside a checkpoint, a rule that is not stored counts as an edit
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
	gap, ok := errors.AsType[*replication.GapError](err)
	if ok {
		err := s.outlet.DB.WithSQL(ctx, func(conn *pgx.Conn) error { return checkNotStale(ctx, conn, s, c) })
		if errors.Is(err, replication.ErrStreamEnded) {
			err = s.stream.TerminalError()
		}
		if err != nil && s.outlet.Classify(err) == sink.Retry { // let the next session check for a gap
			return r, false, err
		}
	}
	if r.LostWAL != (checkpoint.Range{}) {
		logLostWAL(s.outlet.DB, r.LostWAL, found.Timelines.Current())
		rewrite = true
	}
	if ok && s.outlet.AcceptsGap {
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
	return r, rewrite || c.Timeline != found.Timelines.Current() || !maps.Equal(stored, found.Membership), err
}

// prove checks that the checkpoint came from this server and not from a disk clone, which has the same identifiers. It compares the checkpoint's last
// transaction with next, from the stream. Until they match, no progress is confirmed or checkpointed. If the checkpoint came from a clone, the
// session ends, because it may have skipped events that were never published.
func (s *session) prove(next replication.Transaction) {
	if s.doubt.Doubt == (replication.Transaction{}) {
		return
	}
	switch ours, decided := s.doubt.Proves(next); {
	case ours:
		s.doubt.Doubt = replication.Transaction{}
		s.outlet.AcceptsGap = false
		s.keeper.Load().Trust()
	case decided:
		err := s.doubt.Refuted(s.outlet.DB.Database.Slot, s.stream.Confirmed)
		if s.outlet.AcceptsGap {
			s.runner.trustsSlot = true
			err = fmt.Errorf("%w: %w", errAccepted, err)
		}
		s.output.Fail(err)
	}
}

// errAccepted ends a session whose checkpoint belongs to another copy of the server, if Options.AcceptGap allows that. The
// next session ignores the checkpoint.
var errAccepted = source.Restart(errors.New("a gap is accepted"))

// errOvertaken ends a session whose predecessor had lost the slot without noticing, and has read later WAL by SQL.
var errOvertaken = source.Restart(errors.New("the former holder of the slot has written a checkpoint since this session began"))

// checkNotStale fails if what the session has found at its start, such as the end of WAL, is too old to be compared with c.
// Call it before reporting missing events.
func checkNotStale(ctx context.Context, conn *pgx.Conn, s *session, c *checkpoint.Checkpoint) error {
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

// holdsSlot fails if another instance has taken over the slot. Call it before fencing other Kafka producers.
func (s *session) holdsSlot(ctx context.Context) error {
	return s.outlet.DB.WithSQL(ctx, func(conn *pgx.Conn) error { return s.stream.CheckSlotHeld(ctx, conn) })
}

// missingSlot returns a *GapError if there is a checkpoint for a slot that does not exist: then the slot was dropped.
func (r *Runner) missingSlot(ctx context.Context) error {
	if r.outlet.DB.Store == nil {
		return nil
	}
	c, err := r.outlet.DB.ReadCheckpoint(ctx)
	if err != nil || c == nil {
		return err
	}
	mayHavePatroni := true
	err = r.outlet.DB.WithSQL(ctx, func(conn *pgx.Conn) error {
		// Patroni always names its cluster. The answer only shortens a message, so an error does not matter.
		_ = conn.QueryRow(ctx, `/* walferry:cluster_name */ select pg_catalog.current_setting('cluster_name') <> '' as named`).Scan(&mayHavePatroni)
		server, err := replication.ReadServer(ctx, conn)
		return cmp.Or(err, c.OfCluster(r.outlet.DB.Database.Slot, server.SystemID))
	})
	if err != nil {
		return err
	}
	reason := "the slot does not exist any more: it was dropped, or this server never had it"
	if mayHavePatroni {
		reason += ". Patroni drops slots that it is not told of, and copies only its permanent ones to standbys (docs/guides/high-availability.md)"
	}
	return &replication.GapError{Slot: r.outlet.DB.Database.Slot, From: c.Pos, Reason: reason}
}
