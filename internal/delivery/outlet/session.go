package outlet

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/halt"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/lib/wait"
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
	Store     checkpoint.Store // nil without checkpoints, or until the source has acquired it
	Sink      sink.Sink        // nil until it is opened
	Publisher *publish.Publisher
	Poison    halt.Poisoned       // stored notes about unpublishable events, and the operator's decisions about them
	Parked    delivery.ParkedKeys // nil without park_keys

	Fail  context.CancelCauseFunc // ends the session immediately
	Renew context.CancelFunc      // drains the session, so that the next one starts
	// BeforeDecision, if not nil, is called before Notes has a new decision. The source sets it before Watch.
	BeforeDecision func()

	feed     Feed
	opening  *time.Timer             // see LimitOpening
	writer   state.LetterWriter      // nil without a place for dead letters
	suspects map[event.Position]bool // events of the batch that the brokers rejected in the last session
	alone    event.Position          // the last event that was sent in a batch of its own
	attempt  attempt
	draining *atomic.Bool // as in the Outlet, which may belong to the next session when a stop is noticed

	adopted      atomic.Pointer[halt.Poisoned] // see Notes
	failedLetter atomic.Pointer[letterFailure] // nil unless a dead letter could not be stored
}

// Begin returns a session that has opened nothing yet.
func (o *Outlet) Begin(feed Feed, fail context.CancelCauseFunc, renew context.CancelFunc) *Session {
	o.Monitor.BeginSession()
	if o.search.suspect == nil {
		o.showFailing("")
	}
	o.failing = &failing{told: make(chan struct{}, 1)}
	o.draining = new(atomic.Bool)
	return &Session{Outlet: o, Fail: fail, Renew: renew, feed: feed, draining: o.draining, attempt: attempt{firsts: make([]event.Position, len(o.sources))}}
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
