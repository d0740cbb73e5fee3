package natsjs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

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
