package wal

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// WatchInterval is how often a session checks its slot and publication.
const WatchInterval = 5 * time.Second

// open connects to Postgres and sets up the whole session except the sink. The slot is acquired first because it acts as a lock between instances:
// only its holder may write to Kafka.
func (s *session) open(ctx context.Context) error {
	cfg, err := s.outlet.DB.ServerConfig(ctx)
	if err != nil {
		return err
	}
	sql, err := searchpath.ConnectSQL(ctx, cfg)
	if err != nil {
		return err
	}
	if err = s.admit(ctx, sql); err == nil {
		err = s.excludeSkip(ctx, sql)
	}
	if err == nil {
		err = s.runner.checkNames(ctx, sql)
	}
	if err != nil {
		_ = sql.Close(ctx) // it has no open transaction
		return err
	}
	_, tables := s.outlet.DB.Tables()
	for _, pattern := range s.runner.decode.Tables[len(tables):] {
		tables = append(tables, replication.Table{Schema: pattern.Schema, Name: pattern.Name}) // a new tenant's table may get its columns later
	}
	open := replication.Config{
		Conn: cfg, Slot: s.outlet.DB.Database.Slot, Publication: s.outlet.DB.Database.Publication, Tables: tables,
		LocalOnly: s.outlet.DB.Database.SkipReplicated, ReadBuffer: s.outlet.DB.Limits().Read,
	}
	if at := s.runner.passed; at != nil {
		open.Start, open.Timeline = after(at), at.Timeline
		s.runner.passed = nil
	}
	if s.runner.catchUp != nil {
		s.runner.catchUp.FreeWAL(ctx, sql, s.outlet.DB.Database.Slot, s.runner.walsender)
	}
	if err := s.openStream(ctx, open, sql); err != nil {
		if s.outlet.Classify(err) == source.Standby {
			if slot, err := replication.ReadSlot(ctx, sql, s.outlet.DB.Database.Slot); err == nil && slot.ActivePID != s.runner.walsender {
				s.outlet.Monitor.StandBy(slot.Holder, "the slot is active elsewhere, waiting for it")
			}
			s.runner.walsender = "" // if the slot is still held at the next attempt, report the holder even if it is our old walsender
		}
		if failed := s.runner.reportSentAndLost(ctx, sql, err); failed != nil && ctx.Err() == nil {
			s.outlet.DB.Log.Warn().Err(failed).Msg("it is not known whether a promotion has lost the events that this instance sent last")
		}
		_ = sql.Close(ctx) // it only read
		return err
	}
	s.runner.walsender = s.stream.PID()
	s.coverage.skipsAdded = s.stream.Server.SkipsAddedTables()
	s.coverage.publication.Store(s.stream.Publication)
	s.runner.decode.Unread = func(prefix []byte) { s.runner.ignore(string(prefix), prefixUnknown) }
	s.runner.decode.Updated = nil
	if s.stream.Publication.Updates { // to notice one, the decoder hashes each row
		s.runner.decode.Updated = s.runner.rowUpdated
	}
	s.runner.decode.Guard = s.coverage.watchSchemas(&s.stream.Server, s.formerSources(ctx))
	s.decoder = NewDecoder(s.stream, s.runner.decode)
	s.wire.decoder = s.decoder
	s.inflight = replication.NewInflight(s.stream.Start, s.outlet.DB.Limits().Chunks, replication.Hooks{Failed: s.output.Fail, Finished: s.finished})
	s.feedback = &replication.Feedback{Stream: s.stream, Confirmable: s.confirmable, Tick: s.tick, NextTick: s.ticks.feedback.Next}
	s.lastCheck = time.Now()
	s.watch = &replication.Watch{
		Conn: sql, Stream: s.stream, Connect: s.outlet.DB.ConnectToAnyHost, Interval: WatchInterval, Grace: s.outlet.DB.Database.ShutdownGrace,
		Report: s.reportSlot, Checked: s.updateChecks, Connected: s.noteConnected, Matched: s.coverage.matched,
		Replaced: s.coverage.replaced, Verified: s.coverage.watchParts, Polled: retention{s.runner, s}.orphanWatch(),
	}
	return nil
}
