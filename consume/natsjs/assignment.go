package natsjs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/internal/progress"
	"github.com/walferry/walferry/consume/subscribe"
)

// finishedLimit is the most bytes of position.Finished. An unfinished record takes about two.
const finishedLimit = 256 << 10

// assignment lasts while this instance has the lease of a topic. It is the [engine.Source].
type assignment struct {
	*topic
	found     position
	lease     time.Duration
	partition *engine.Partition[*record]
	room      chan struct{} // the partition was full, and has room again
	saved     chan struct{} // the engine has asked for a commit, and may want the next one sooner

	committing sync.Mutex // held during a commit, and for these
	revision   uint64
	renewed    time.Time   // when the last successful write was sent
	lapse      *time.Timer // ends the assignment before another instance may take the topic
	ended      bool

	reading sync.Mutex // for these; it comes before the engine's lock
	cursor  progress.Cursor
	newest  time.Time
	pending int64 // messages that the server has not delivered; -1: unknown
}

func newAssignment(t *topic, at position, revision uint64) *assignment {
	a := &assignment{
		topic: t, found: at, revision: revision, lease: min(max(10*t.consumer.cfg.CommitInterval, 2*time.Second), 10*time.Second),
		room: make(chan struct{}, 1), saved: make(chan struct{}, 1),
		cursor: progress.From(progress.Decode(at.Sequence, at.Finished)), newest: at.Newest, pending: -1,
	}
	a.cursor.Next = at.Sequence
	return a
}

// run handles records until ctx ends, the lease is lost, or there is a fatal error.
func (a *assignment) run(ctx context.Context) error {
	e, work := a.consumer.engine, context.WithoutCancel(ctx) // handlers keep the values of ctx, and may finish after its end
	held, lose := context.WithCancel(work)
	defer lose()
	a.lapse = time.AfterFunc(a.remaining(), lose)
	defer a.lapse.Stop()
	a.partition = e.Assign(work, engine.Assignment[*record]{Topic: a.subject, Source: a, Left: a.found.Note})
	a.assigned.Store(a)
	defer a.assigned.Store(nil)
	e.Announce(subscribe.Assigned, a.subject, 0)
	var keeper sync.WaitGroup
	keeper.Go(func() { a.keep(held) })

	// The reader must end before the partition stops, or it could pass messages that the partition has not taken.
	reading, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(held, stop)
	failure := (&reader{assignment: a}).run(reading)
	lost, cause := held.Err() != nil, subscribe.ErrDraining
	if lost {
		cause = subscribe.ErrRevoked
		a.report(errors.New("the lease was not renewed"))
	}
	draining, drained := context.WithTimeout(held, a.consumer.cfg.DrainTimeout)
	defer drained()
	running := e.Stop([]*engine.Partition[*record]{a.partition}, cause, draining.Done())
	lose()
	keeper.Wait()

	a.committing.Lock()
	defer a.committing.Unlock()
	last := a.position()
	a.ended = true
	a.partition.Close()
	if lost {
		a.unsaved = &last
		e.Announce(subscribe.Lost, a.subject, 0)
		e.Log.Event(work, slog.LevelWarn, "consume: a topic was given up, because its lease was not renewed", "topic", a.subject)
		return failure
	}
	e.Announce(subscribe.Revoked, a.subject, 0)
	if err := a.store(work, last); err != nil {
		failure = errors.Join(failure, fmt.Errorf("the last commit failed, so finished records will be handled again: %w", err))
	}
	if running > 0 {
		failure = errors.Join(failure, fmt.Errorf("%d handlers have not returned in time, so their records will be handled again", running))
	}
	return failure
}

// remaining returns how long handlers may run without another commit. The last fifth of the lease is for them to return.
func (a *assignment) remaining() time.Duration { return time.Until(a.renewed.Add(a.lease * 4 / 5)) }

// keep commits at intervals, which also renews the lease.
func (a *assignment) keep(ctx context.Context) {
	e := a.consumer.engine
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.saved:
		case <-time.After(min(e.CommitInterval(), a.lease/10)):
			if err := a.commit(ctx); err != nil {
				e.Log.Event(ctx, slog.LevelWarn, "consume: a commit failed, the next one will have it too", "topic", a.subject, "error", err)
			}
		}
	}
}

func (a *assignment) Save(ctx context.Context) error {
	defer engine.Signal(a.saved)
	return a.commit(ctx)
}

func (a *assignment) commit(ctx context.Context) error {
	a.committing.Lock()
	defer a.committing.Unlock()
	if a.ended || ctx.Err() != nil {
		return nil
	}
	at := a.position()
	at.Owner, at.LeaseMillis, at.Note = a.consumer.id, a.lease.Milliseconds(), a.partition.Note()
	err := a.store(ctx, at)
	if err == nil {
		a.lapse.Reset(a.remaining())
	} else if isConflict(err) { // another instance has the topic, or the answer to an earlier commit was lost
		a.lapse.Reset(0)
	}
	return err
}

// store writes the entry, unless it has changed. The end of ctx does not interrupt that, because the next write needs the new revision.
func (a *assignment) store(ctx context.Context, at position) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	value, err := json.Marshal(at)
	if err != nil {
		return err
	}
	sent, revision := time.Now(), a.revision
	if revision == 0 {
		revision, err = a.bucket.Create(ctx, a.key, value)
	} else {
		revision, err = a.bucket.Update(ctx, a.key, value, revision)
	}
	if err != nil {
		return fmt.Errorf("store the position: %w", err)
	}
	a.revision, a.renewed = revision, sent
	return nil
}

// position returns what is finished, without an owner.
func (a *assignment) position() position {
	a.reading.Lock()
	defer a.reading.Unlock()
	now := a.cursor.Progress(a.partition.Open())
	finished, _ := now.Encode(finishedLimit)
	return position{Stream: a.found.Stream, Sequence: now.Offset, Finished: finished, Newest: a.newest}
}

func (a *assignment) status() subscribe.Status {
	a.reading.Lock()
	defer a.reading.Unlock()
	status := a.partition.Status()
	if now := a.cursor.Progress(a.partition.Open()); now.Offset > 0 {
		status.Frontier = now.Offset
	}
	if a.pending >= 0 {
		status.Lag = a.pending + int64(status.Unfinished)
	}
	return status
}

// record never changes. Handlers get a copy of its message.
type record struct {
	message  event.Message
	headers  nats.Header // as they were sent
	sequence int64
	stored   time.Time
	size     int
	origin   engine.Origin // where the group first read it
}

func newRecord(m jetstream.Msg, meta *jetstream.MsgMetadata, replayed bool) *record {
	r := &record{headers: m.Headers(), sequence: int64(meta.Sequence.Stream), stored: meta.Timestamp, size: len(m.Data())}
	r.origin = engine.Origin{Topic: m.Subject(), Offset: r.sequence, Time: r.stored}
	if replayed && r.headers.Get(subscribe.HeaderTopic) != "" {
		offset, _ := strconv.ParseInt(r.headers.Get(subscribe.HeaderOffset), 10, 64)
		millis, _ := strconv.ParseInt(r.headers.Get(subscribe.HeaderTimestamp), 10, 64)
		earlier, _ := strconv.Atoi(r.headers.Get(engine.HeaderReplays))
		r.origin = engine.Origin{Topic: r.headers.Get(subscribe.HeaderTopic), Offset: offset, Time: time.UnixMilli(millis), Replays: earlier + 1}
	}
	message := event.Message{Topic: r.origin.Topic, Time: r.origin.Time, Value: m.Data(), Headers: event.Headers(r.headers)}
	r.message = event.Normalize(message)
	for name, value := range message.Headers {
		r.size += len(name) + len(value)
	}
	return r
}

// isMarker reports whether the server has written the record, in place of the last message of a subject (subject_delete_marker_ttl).
// walferry encodes such a header in an event.
func (r *record) isMarker() bool { return r.headers.Get(jetstream.MarkerReasonHeader) != "" }

func (*assignment) Describe(r *record) ([]byte, int64, int) {
	return r.message.Key, r.sequence, r.size
}

func (*assignment) Name(r *record) string { return strconv.FormatInt(r.sequence, 10) }

func (*assignment) Clone(r *record) *record { return r }

func (a *assignment) Resume() { engine.Signal(a.room) }

// Finish has nothing to do: the next commit asks the engine.
func (*assignment) Finish(*record) {}

func (*assignment) Origin(r *record) engine.Origin { return r.origin }

func (a *assignment) Call(call *engine.Call[*record]) error {
	return engine.CallWithMessages(&a.consumer.cfg, a.consumer.handlers, call, func(r *record) event.Message { return r.message })
}

// tooLarge is the server's error for a message above the max_msg_size of its stream.
const tooLarge jetstream.ErrorCode = 10054

// Forward writes a dead letter. Its Nats-Msg-Id is new, so the original stream takes it if it is published there, and it is the same after a crash.
func (a *assignment) Forward(ctx context.Context, r *record, v *engine.Verdict) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, err := findStream(ctx, a.consumer.js, v.Topic, streamThatTakes); err != nil { // another kind of stream may acknowledge the letter, and drop it
		return err
	}
	letter := &nats.Msg{Subject: v.Topic, Data: r.message.Value, Header: maps.Clone(r.headers)}
	if letter.Header == nil {
		letter.Header = nats.Header{}
	}
	maps.DeleteFunc(letter.Header, func(name string, _ []string) bool {
		return engine.IsOwnHeader(name) || strings.HasPrefix(name, "Nats-")
	})
	for _, h := range v.Headers(a.Origin(r)) {
		letter.Header.Set(h[0], strings.Join(strings.Fields(h[1]), " ")) // a header has one line
	}
	letter.Header.Set(jetstream.MsgIDHeader, fmt.Sprintf("%s/%d/%d", a.key, r.sequence, r.stored.UnixNano()))
	_, err := a.consumer.js.PublishMsg(ctx, letter)
	if errors.Is(err, nats.ErrMaxPayload) || errorCode(err) == tooLarge {
		letter.Data = nil
		v.Omitted = true
		letter.Header.Set(subscribe.HeaderOmitted, "true")
		_, err = a.consumer.js.PublishMsg(ctx, letter)
	}
	return err
}
