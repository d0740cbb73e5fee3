package wal

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// WatchInterval is how often a session checks its slot and publication.
const WatchInterval = 5 * time.Second

// open connects to Postgres and sets up the whole session except the sink. The slot is acquired first because it acts as a lock between instances:
// only its holder may write to Kafka.
func (s *session) open(ctx context.Context) error {
	cfg, err := s.DB.ConnConfig()
	if err != nil {
		return err
	}
	sql, err := replication.ConnectSQL(ctx, cfg)
	if err != nil {
		return err
	}
	if err := s.checkNames(ctx, sql); err != nil {
		_ = sql.Close(ctx) // it has no open transaction
		return err
	}
	_, tables := s.DB.Tables()
	for _, pattern := range s.decode.Tables[len(tables):] {
		tables = append(tables, replication.Table{Schema: pattern.Schema, Name: pattern.Name}) // a new tenant's table may get its columns later
	}
	open := replication.Config{
		Conn: cfg, Slot: s.DB.Database.Slot, Publication: s.DB.Database.Publication, Tables: tables,
		LocalOnly: s.DB.Database.SkipReplicated, ReadBuffer: s.DB.Limits().Read,
	}
	if at := s.passed; at != nil {
		open.Start, open.Timeline = after(at), at.Timeline
		s.passed = nil
	}
	if s.catchUp != nil {
		s.catchUp.FreeWAL(ctx, sql, s.DB.Database.Slot, s.walsender)
	}
	if s.stream, err = replication.Open(ctx, open, sql); err != nil {
		if s.Classify(err) == source.Standby {
			if slot, err := replication.ReadSlot(ctx, sql, s.DB.Database.Slot); err == nil && slot.ActivePID != s.walsender {
				s.Monitor.StandBy(slot.Holder, "the slot is active elsewhere, waiting for it")
			}
			s.walsender = "" // if the slot is still held at the next attempt, report the holder even if it is our old walsender
		}
		_ = sql.Close(ctx) // it only read
		return err
	}
	s.walsender = s.stream.PID()
	s.coverage.skipsAdded = s.stream.Server.SkipsAddedTables()
	s.coverage.publication.Store(s.stream.Publication)
	s.decode.Unread = func(prefix []byte) { s.ignore(string(prefix), prefixUnknown) }
	s.decode.Updated = nil
	if s.stream.Publication.Updates { // to notice one, the decoder hashes each row
		s.decode.Updated = s.rowUpdated
	}
	s.decode.Guard = s.formerSources(ctx)
	s.decoder = NewDecoder(s.stream, s.decode)
	s.wire.decoder = s.decoder
	s.inflight = replication.NewInflight(s.stream.Start, s.DB.Limits().Chunks, replication.Hooks{Failed: s.Fail, Finished: s.finished})
	s.feedback = &replication.Feedback{Stream: s.stream, Confirmable: s.confirmable, Tick: s.tick, NextTick: s.ticks.feedback.Next}
	s.lastCheck = time.Now()
	s.watch = &replication.Watch{
		Conn: sql, Stream: s.stream, Connect: s.DB.ConnectSQL, Interval: WatchInterval, Grace: s.DB.Database.ShutdownGrace,
		Report: s.reportSlot, Checked: s.updateChecks, Connected: s.noteConnected, Matched: s.coverage.matched,
		Verified: s.coverage.watchParts, Polled: retention{s.Runner, s}.orphanWatch(),
	}
	return nil
}
