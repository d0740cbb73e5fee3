package downstream

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// Feed is the side of a Session that its source provides.
type Feed interface {
	// Publish notes an event as in flight, and hands it to the given sink. at is when the event was received.
	Publish(ctx context.Context, to sink.Sink, ev *decode.Event, at time.Time) error
	// AwaitAcks waits until all published events are acknowledged, so that the next event starts a new batch or transaction.
	AwaitAcks(ctx context.Context) error
	// Atomic reports whether the events in flight fail together, so that none has to wait for an earlier one.
	Atomic() bool
	// Doubt withdraws the proof of delivery for all that was committed from an LSN on, because the broker has lost some of it.
	Doubt(ctx context.Context, since event.LSN) error
	// WithdrawTotals resets the totals of the audit, because the broker has lost rows that they have.
	WithdrawTotals()
}

// Session is the outlet's part of one session of a source. It repairs nothing: after an error it is discarded.
type Session struct {
	*Outlet

	// The next five fields are set while the session opens, before Watch starts its other goroutines.

	// Store has the checkpoint and the notes beside it. It is nil without checkpoints, and until the source has acquired it.
	Store checkpoint.Store
	// Sink is nil until the source has opened it. A session that only skips a transaction has none.
	Sink sink.Sink
	// Publisher gets each event from the source, and has this session as its Output. It is nil until Prepare.
	Publisher *publish.Publisher
	// Poison has the stored notes about unpublishable events, and the operator's decisions, as LoadPoison has found them. It does not change
	// afterwards: see Notes.
	Poison halt.Poisoned
	// Parked has the keys that wait for a dead letter. It is nil without park_keys. The Publisher adds to it.
	Parked delivery.ParkedKeys

	// Fail ends the session immediately. Any goroutine may call it.
	Fail context.CancelCauseFunc
	// Renew drains the session, so that the next one starts. Any goroutine may call it.
	Renew context.CancelFunc
	// BeforeDecision, if not nil, is called before Notes has a new decision. The source sets it before Watch.
	BeforeDecision func()

	// feed is the source's side of the session. Each event and dead letter goes through it, so that the source learns of the acknowledgement.
	feed Feed
	// opening ends the session unless EndOpening stops it in time.
	opening *time.Timer
	// opened is when EndOpening has succeeded, or zero.
	opened time.Time
	// writer stores the dead letters of events that are not in flight. It is nil without a sink, or without a place for dead letters.
	writer state.LetterWriter
	// suspects has the events of the batch that Kafka has rejected in the last session. Each is sent alone, until one of them is a dead letter.
	suspects map[event.Position]bool
	// alone is the last event that was sent in a batch of its own. Only a rejection of that event proves that it is at fault.
	alone event.Position
	// attempt is what this session contributes to Outlet.search.
	attempt attempt

	// Any goroutine may use the remaining fields.

	// draining is this session's Outlet.draining. The field there may belong to the next session by the time a stop is noticed.
	draining *atomic.Bool
	// adopted has the decisions that replace those of Poison. It is nil until a person gives up an event during this session.
	adopted atomic.Pointer[halt.Poisoned]
	// failedLetter is the first dead letter that this session could not store, or nil.
	failedLetter atomic.Pointer[letterFailure]
}

// Prepare makes the Publisher, and the writer of dead letters. Call LoadPoison first. The source sets Save, Oversized and Decided in rules. If Save
// returns false, it must still have set Where, and a WAL that begins like the whole one.
func (s *Session) Prepare(rules publish.Rules) {
	if s.DB.Letters != nil && s.Sink != nil {
		s.writer = s.DB.Letters.Writer()
	}
	rules.Parked = s.Parked
	rules.Save = s.withoutPayloads(rules.Save)
	rules.StoreFailed = s.storeFailed
	s.Publisher = publish.New(s.DB, s, rules)
	if s.MakesLetters() {
		s.Publisher.AllowLateLetters(s.Sink, s.reportLetter)
	}
}

// Watch runs what every session needs beside its events, and the source's own functions, until end is called.
func (s *Session) Watch(ctx context.Context, own ...func(context.Context) error) (end func()) {
	return s.Background(ctx, append(own, s.watchTopics, s.awaitDisconnect, s.awaitRetry, s.followFailures)...)
}

// Background runs each function in a goroutine until end is called. Any error ends the session.
func (s *Session) Background(ctx context.Context, run ...func(context.Context) error) (end func()) {
	return wait.Background(ctx, s.Fail, run...)
}

// CloseSink closes the writer of dead letters and the sink, if they are open.
func (s *Session) CloseSink() {
	if s.writer != nil {
		s.writer.Close()
	}
	if s.Sink != nil {
		s.Sink.Close()
	}
}

// CloseStore closes the store, if it is open.
func (s *Session) CloseStore() {
	if s.Store != nil {
		s.Store.Close()
	}
}

// ErrDrainTimeout ends a session that has been draining for drain_timeout.
var ErrDrainTimeout = errors.New("drain_timeout is over")

// DrainWithin starts a timer that aborts the session after drain_timeout.
func (s *Session) DrainWithin(ctx context.Context) {
	s.draining.Store(true)
	timer := time.AfterFunc(s.DB.Database.DrainTimeout, func() { s.Fail(ErrDrainTimeout) })
	context.AfterFunc(ctx, func() { timer.Stop() })
}

// LastWriteTimeout returns the timeout for a session's final writes to Kafka and Postgres. After a failure it is short, because Postgres may be
// waiting to shut down. An unpublishable event gets the full timeout, because its note must be stored for `walferry dlq show`.
func (s *Session) LastWriteTimeout(ctx context.Context, err error) time.Duration {
	mayNote := s.stuck(err) || errors.Is(err, errControlOver) || s.failedLetter.Load() != nil
	if ctx.Err() != nil && !mayNote {
		return 500 * time.Millisecond
	}
	return 3 * time.Second
}
