package wal

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/wal/catchup"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
)

// WatchInterval is how often a session checks its slot and publication.
const WatchInterval = 5 * time.Second

// open connects to Postgres, takes the slot, and sets up all of the session
// except its store and its sink. The slot comes first because it is the lock
// between instances: only its holder may write to the broker.
func (s *session) open(ctx context.Context) error {
	cfg, err := s.outlet.DB.PG.Target(ctx)
	if err != nil {
		return err
	}
	sql, err := cfg.Connect(ctx, pg.Session)
	if err != nil {
		return err
	}
	server, err := replication.ReadServer(ctx, sql)
	if err == nil {
		err = s.checkServer(ctx, sql, server)
	}
	if err == nil {
		err = s.takeSlot(ctx, cfg, sql, server)
	}
	if err != nil {
		_ = sql.Close(ctx) // it only read
		return err
	}
	s.setUpDecoder(ctx)
	s.setUpConfirmations()
	s.setUpWatch(sql)
	return nil
}

// checkServer fails if the session must not read the server of conn, or not
// now.
func (s *session) checkServer(ctx context.Context, conn *pgx.Conn, server replication.Server) error {
	timeline := pg.Timeline{SystemID: server.SystemID, ID: server.Timeline}
	if err := s.outlet.Admit(ctx, conn, timeline); err != nil {
		return err
	}
	if err := s.runner.excludeSkip(ctx, conn, s.skips); err != nil {
		return err
	}
	if err := s.runner.checkSidecar(ctx, conn); err != nil {
		return err
	}
	return s.runner.checkNames(ctx, conn)
}

// takeSlot opens the stream.
func (s *session) takeSlot(ctx context.Context, conn pg.Target, sql *pgx.Conn, server replication.Server) (err error) {
	db := &s.outlet.DB
	r := s.runner
	_, tables := db.Tables()
	// Patterns need no columns yet, because the table of a new tenant may get
	// them later.
	for _, pattern := range r.decode.Tables[len(tables):] {
		tables = append(tables, replication.Table{Schema: pattern.Schema, Name: pattern.Name})
	}
	cfg := replication.Config{
		Conn:        conn,
		Slot:        db.Database.Slot,
		Publication: db.Database.Publication,
		Tables:      tables,
		LocalOnly:   db.Database.SkipReplicated,
		ReadBuffer:  db.Limits().Read,
	}
	if at := r.held; at != nil && at.server.Same(&server) {
		cfg.Start = at.lsn
		cfg.Timeline = at.timeline
	}
	r.held = nil
	if r.catchUp != nil {
		r.catchUp.FreeWAL(ctx, sql, db.Database.Slot, r.walsender, cfg.Start)
	}
	if at := r.passed; at != nil {
		cfg.Start = after(at)
		cfg.Timeline = at.Timeline
		r.passed = nil
	}
	s.stream, s.conn, err = openStream(ctx, cfg, sql)
	if err != nil {
		s.reportNoSlot(ctx, sql, err)
		return err
	}
	r.walsender = s.stream.PID()
	return nil
}

// reportNoSlot is called with the error of a stream that did not open. It
// reports who has the slot, and the events that a promotion has lost.
func (s *session) reportNoSlot(ctx context.Context, sql *pgx.Conn, cause error) {
	if s.outlet.Classify(cause) == source.Standby {
		slot, err := replication.ReadSlot(ctx, sql, s.outlet.DB.Database.Slot)
		if err == nil && slot.ActivePID != s.runner.walsender {
			s.outlet.Monitor.StandBy(slot.Holder, "the slot is active elsewhere, waiting for it")
		}
		// If the slot is still held at the next attempt, its holder is reported
		// even if that is our own old walsender.
		s.runner.walsender = ""
	}
	if err := s.runner.reportSentAndLost(ctx, sql, cause); err != nil && ctx.Err() == nil {
		s.outlet.DB.Log.Warn().Err(err).Msg("it is not known whether a promotion has lost the events that this instance sent last")
	}
}

func (s *session) setUpDecoder(ctx context.Context) {
	r := s.runner
	s.coverage.skipsAdded = s.stream.Server.SkipsAddedTables()
	s.coverage.publication.Store(s.stream.Publication)
	r.decode.Unread = func(prefix []byte) { r.ignore(string(prefix), prefixUnknown) }
	r.decode.Updated = nil
	if s.stream.Publication.Updates { // only then, because the decoder must hash each row
		r.decode.Updated = r.rowUpdated
	}
	r.decode.Guard = s.coverage.watchSchemas(&s.stream.Server, s.formerSources(ctx))
	s.decoder = NewDecoder(s.stream, r.decode)
	s.wire.decoder = s.decoder
}

// formerSources returns what keeps the session's decoder from skipping the
// events of a former source.
func (s *session) formerSources(ctx context.Context) *history.FormerSources {
	ctx = context.WithoutCancel(ctx) // the decoder outlives the opening of the session
	joined := &joinedTables{db: &s.outlet.DB}
	return &history.FormerSources{
		Memory: s.outlet.DB.Memory(),
		Passed: func(at event.Position) bool { return s.resumed.Covers(at.CommitLSN, at.Index) },
		Joined: func(table string, looksLikeOutbox bool, at event.Position) error {
			return joined.check(ctx, table, looksLikeOutbox, at)
		},
		New:  func(oid uint32, name string) { s.coverage.totals.Load().BeginNew(oid, name) },
		Warn: func(source, why string) { s.outlet.DB.Log.Warn().Str("source", source).Msg(why) },
	}
}

// setUpConfirmations connects the way back: from the broker's acknowledgements
// to the checkpoint, and from there to Postgres.
func (s *session) setUpConfirmations() {
	hooks := replication.Hooks{Failed: s.output.Fail, Finished: s.transactionAcknowledged}
	s.inflight = replication.NewInflight(s.stream.Start, s.outlet.DB.Limits().Chunks, hooks)
	s.checkpoints = &checkpoints{outlet: s.outlet, output: s.output, stream: s.stream, inflight: s.inflight}
	s.feedback = &replication.Feedback{
		Stream:      s.stream,
		Confirmable: s.checkpoints.confirmable,
		Tick:        s.tick,
		NextTick:    s.ticks.feedback.Next,
		HasStore:    s.outlet.DB.Store != nil,
	}
}

// setUpWatch gives sql to the Watch, which checks the slot and the publication.
func (s *session) setUpWatch(sql *pgx.Conn) {
	s.report.checkedAt = time.Now()
	s.stream.Commits.Waits = s.report.commitWaits
	s.watch = &replication.Watch{
		Conn:      sql,
		KeepsConn: !s.skips, // for the last confirmation
		Stream:    s.stream,
		Connect:   s.outlet.DB.PG.ConnectToAnyHost,
		Interval:  WatchInterval,
		Grace:     s.outlet.DB.Database.ShutdownGrace,
		Report:    s.slotPolled,
		Checked:   s.publicationChecked,
		Connected: s.watchConnected,
		Matched:   s.coverage.matched,
		Replaced:  s.coverage.replaced,
		Verified:  s.coverage.watchParts,
		Polled:    retention{s.runner, s}.orphanWatch(),
	}
}

// openMessages chooses the message source of the session, until end is called.
func (s *session) openMessages(ctx, stop context.Context) (end func()) {
	s.messages = s.stream
	if s.runner.catchUp == nil {
		return func() {}
	}
	source := catchup.Source{Stream: s.stream, Slot: s.outlet.DB.Database.Slot, Abridge: s.wire.keepLarge}
	messages := s.runner.catchUp.Messages(ctx, stop, source, s.inflight)
	messages.TakingOver = s.conn.Stop
	s.messages = messages
	s.resumed = messages.Published // a checkpoint, if there is one, replaces that
	return messages.Close
}

// openDelivery finds out where the session resumes, and opens the sink.
func (s *session) openDelivery(ctx context.Context) error {
	if err := s.resume(ctx); err != nil {
		return err
	}
	s.coverage.resumed.Store(true)
	if err := s.output.RecordDestination(ctx, s.stream.Server.SystemID); err != nil {
		return err
	}
	if err := s.output.LoadPoison(ctx, s.stream.Server.SystemID, s.resumed); err != nil {
		return err
	}
	if err := s.output.NoteIgnoredTopics(ctx); err != nil {
		return err
	}
	s.stream.OnLargeMessage(s.wire.keepLarge)
	if s.txn() != nil {
		return nil
	}
	opened, err := s.outlet.DB.Broker.Open(ctx, s.output.WithLossWatch(ctx, s.outlet.SinkConfig()))
	if err != nil {
		return err
	}
	s.output.Sink = opened
	mode := s.newAtLeastOnce(opened, lingerOf(s.outlet.DB.Broker))
	s.conn.Start(&mode, flushInterval(mode.linger))
	s.mode = &mode
	return nil
}

// newAtLeastOnce returns a mode that reads the session's messages. The other
// modes embed it.
func (s *session) newAtLeastOnce(to sink.Sink, linger time.Duration) atLeastOnce {
	return atLeastOnce{stream: s.messages, conn: s.conn, inflight: s.inflight, sink: to, linger: linger}
}

// openExactlyOnce opens the checkpoint store, and a sink that shares its
// transactions. Call attach next.
func (s *session) openExactlyOnce(ctx context.Context) error {
	t, ok := s.outlet.DB.Store.(transactor)
	if !ok {
		return hint.Errorf("set delivery to at_least_once", "events cannot be committed together with checkpoints in %s", s.outlet.DB.Store.Place())
	}
	store, kafka, err := t.Transact(ctx, s.stream.Server.SystemID, s.outlet.SinkConfig())
	if err != nil {
		return err
	}
	if hung := store.Hung; hung != "" {
		s.outlet.DB.Log.Warn().Str("partitions", hung).Msg("completed a committed transaction whose marker was missing on these partitions (KAFKA-20734)")
	}
	if v := store.TransactionVersion; v < checkpointtopic.SafeTransactionVersion {
		s.outlet.DB.Log.Warn().Int16("transaction_version", v).Msg(checkpointtopic.UnsafeTransactions)
	}
	s.output.Store = store
	s.output.Sink = kafka
	s.mode = &exactlyOnce{
		atLeastOnce: s.newAtLeastOnce(kafka, max(s.outlet.DB.Kafka.Linger, transactionLinger)),
		kafka:       kafka,
		maxEvents:   s.outlet.DB.Limits().Batch,
		lock:        make(chan struct{}, 1),
		due:         make(chan struct{}, 1),
		committed:   make(chan struct{}, 1),
	}
	return nil
}
