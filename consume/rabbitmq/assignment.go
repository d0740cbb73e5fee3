package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

// assignment is one subscription to the queue, and the [engine.Source]. It begins with the first delivery, because RabbitMQ does not tell
// an instance whether it is the active one.
type assignment struct {
	*consumer
	conn       *amqp.Connection
	channel    *amqp.Channel
	closed     chan *amqp.Error
	deliveries <-chan amqp.Delivery
	found      state
	prefetch   int
	partition  *engine.Partition[*record]
	gate       *gate
	attempts   int                   // the most that the oldest record has used, while the gate held one for another instance
	misses     int                   // topics that no instance has asked for
	failure    atomic.Pointer[error] // of the last review
	queued     atomic.Int64          // messages that RabbitMQ has not delivered; -1: unknown
	unacked    atomic.Int64
	finished   atomic.Bool   // at least one record
	saved      chan struct{} // the engine has stored its note, and may want the next one sooner

	saving sync.Mutex // held while the state is written, and for these
	stored state
	wrote  bool // the state queue has had a state of this assignment
	ended  bool
}

// consume connects, stands by, and handles records until ctx or the connection ends. Handlers get the context work.
func (c *consumer) consume(ctx, work context.Context) error {
	conn, err := c.cluster.dial(ctx)
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer hangUp(conn)
	interrupt := func() { hangUp(conn) } // the client's requests have no context
	keep := context.AfterFunc(ctx, interrupt)
	defer func() { keep() }()
	if err := c.declare(conn); err != nil {
		return err
	}
	if c.tracked, err = c.declareTopicQueues(ctx, conn); err != nil {
		return err
	}
	// During an alarm a new topic cannot be recorded. The queue must be emptied all the same, and keepBound tries again.
	unrecorded := c.bind(ctx, conn)
	if unrecorded != nil && !mayBeAlarm(unrecorded) {
		return unrecorded
	}
	a, err := c.subscribe(ctx, conn)
	if err != nil {
		return err
	}
	connected, disconnect := context.WithCancel(ctx)
	defer disconnect()
	// This follows the subscription, so that the queue is only handed to an instance that waits for it.
	if err := c.offerTopics(connected, conn, &running); err != nil {
		return err
	}
	running.Go(func() { c.keepBound(connected, conn, unrecorded) })
	running.Go(func() { c.reclaim(connected, conn) })
	for {
		first, ok := <-a.deliveries
		if !ok {
			return a.interruption()
		}
		if err := readState(ctx, conn, c.cfg.Group, &a.found, a.found != state{}); err != nil || !keep() {
			return err
		}
		if err := a.run(ctx, work, first); !errors.Is(err, errHandedOver) {
			return err
		}
		keep = context.AfterFunc(ctx, interrupt)
		if !a.finished.Load() { // the queue may come straight back
			engine.Wait(ctx, reviewInterval)
		}
		if a, err = c.subscribe(ctx, conn); err != nil {
			return err
		}
	}
}

func (c *consumer) subscribe(ctx context.Context, conn *amqp.Connection) (*assignment, error) {
	a := &assignment{consumer: c, conn: conn, saved: make(chan struct{}, 1)}
	return a, a.open(ctx)
}

func (a *assignment) open(ctx context.Context) (err error) {
	queue, err := inspect(a.conn, a.cfg.Group)
	if err != nil {
		return fmt.Errorf("look for queue %s: %w", a.cfg.Group, err)
	}
	othersRun := queue.Consumers > 0
	if err := readState(ctx, a.conn, a.cfg.Group, &a.found, othersRun); err != nil {
		return err
	}
	a.prefetch = max(a.maxRecords, a.found.Prefetch)
	if a.prefetch > a.maxRecords {
		a.engine.Log.State(ctx, slog.LevelWarn, "consume: a lower Config.MaxRecords applies only after all instances have stopped with an empty queue",
			"max_records", a.prefetch)
	}
	if a.channel, err = a.conn.Channel(); err != nil {
		return err
	}
	a.closed = a.channel.NotifyClose(make(chan *amqp.Error, 1))
	if err := a.channel.Qos(a.prefetch, 0, false); err != nil {
		return fmt.Errorf("set the prefetch count: %w", err)
	}
	a.deliveries, err = a.channel.Consume(a.cfg.Group, "", false, false, false, false, nil)
	if err != nil {
		return fatalIfRefused(fmt.Errorf("subscribe: %w", err))
	}
	return nil
}

// interruption returns why the deliveries have ended.
func (a *assignment) interruption() error {
	if !a.channel.IsClosed() {
		return errors.New("RabbitMQ has canceled the subscription")
	}
	return fmt.Errorf("the connection to RabbitMQ has ended: %w", closeReason(a.closed))
}

// run handles records until ctx or the deliveries end, or another instance needs the queue.
func (a *assignment) run(ctx, work context.Context, first amqp.Delivery) (result error) {
	e, queue, left := a.engine, a.cfg.Group, a.found.Note
	if a.found.Owner == a.id { // this process has only lost its connection
		left = ""
	}
	a.queued.Store(-1)
	a.partition = e.Assign(work, engine.Assignment[*record]{Topic: queue, Source: a, Left: left})
	a.gate = newGate(a.cfg.Topics, a.partition)
	a.assigned.Store(a)
	defer a.assigned.Store(nil)
	e.Announce(subscribe.Assigned, queue, 0)
	held, lose := context.WithCancel(work)
	var running sync.WaitGroup
	defer running.Wait()
	defer func() {
		limit := time.AfterFunc(requestTimeout, func() { hangUp(a.conn) })
		defer limit.Stop()
		standsBy := errors.Is(result, errHandedOver) && a.channel.Close() == nil
		if !standsBy {
			hangUp(a.conn)
		}
	}()
	running.Go(func() { a.receive(first); lose() })
	running.Go(func() { a.keep(held) })
	running.Go(func() { a.count(held) })
	active, resign := context.WithCancel(held)
	defer resign()
	reviewed := make(chan struct{})
	running.Go(func() { a.watchGate(held, active.Done()); close(reviewed) })

	select {
	case <-ctx.Done():
	case <-held.Done():
	case <-reviewed:
	}
	resign()
	cause, lost := subscribe.ErrDraining, false
	if ctx.Err() == nil {
		cause, lost = subscribe.ErrRevoked, held.Err() != nil
	}
	// The subscription stays until the handlers have returned. Otherwise another instance would get later records of their keys.
	draining, drained := context.WithTimeout(held, a.cfg.DrainTimeout)
	defer drained()
	late := e.Stop([]*engine.Partition[*record]{a.partition}, cause, draining.Done())
	a.partition.Close()
	if lost {
		err := a.interruption()
		e.Announce(subscribe.Lost, queue, 0)
		e.Log.Event(work, slog.LevelWarn, "consume: the queue was lost, and its unfinished records will be delivered again", "queue", queue, "error", err)
		return err
	}
	e.Announce(subscribe.Revoked, queue, 0)
	select {
	case <-reviewed: // what it has set aside is acknowledged
	case <-draining.Done():
	}
	handsOver := ctx.Err() == nil
	var last state
	if handsOver && left != "" { // the record that has caused the crash may be one that this instance has not tried
		last = a.found
	}
	err := a.end(work, last)
	if late > 0 {
		err = errors.Join(err, fmt.Errorf("%d handlers have not returned in time, so their records will be handled again", late))
	}
	switch {
	case handsOver:
		return cmp.Or(err, errHandedOver)
	case err != nil:
		return fatalError{err}
	}
	return nil
}

// receive brings deliveries to the gate until they end.
func (a *assignment) receive(first amqp.Delivery) {
	for d, ok := first, true; ok; d, ok = <-a.deliveries {
		a.unacked.Add(1)
		a.gate.receive(newRecord(d))
	}
}

// end waits until the queue has the acknowledgements, and stores the last state.
func (a *assignment) end(ctx context.Context, last state) error {
	limit := time.AfterFunc(2*requestTimeout, func() { hangUp(a.conn) })
	defer limit.Stop()
	// An acknowledgement has no answer, and RabbitMQ drops those that a closing channel has not passed on. A request for the same queue
	// follows them. This second subscription gets no messages, because the first one is the active one.
	_, err := a.channel.Consume(a.cfg.Group, "flush", false, false, false, false, nil)
	if err == nil {
		err = a.channel.Cancel("flush", false)
	}
	if err != nil {
		return fmt.Errorf("the last acknowledgements may be lost, so finished records may be handled again: %w", err)
	}
	last.Prefetch = a.prefetch
	if queue, err := inspect(a.conn, a.cfg.Group); err == nil && queue.Messages == 0 && a.unacked.Load() <= int64(a.maxRecords) {
		last.Prefetch = a.maxRecords
	}
	a.saving.Lock()
	defer a.saving.Unlock()
	a.ended = true
	if err := a.store(ctx, last); err != nil {
		a.engine.Log.Event(ctx, slog.LevelWarn, "consume: the next instance will take this stop for a crash", "error", err)
	}
	return nil
}

// keep stores the engine's note when it has changed.
func (a *assignment) keep(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.saved:
		case <-time.After(a.engine.CommitInterval()):
			if err := a.saveNote(ctx); err != nil && ctx.Err() == nil {
				a.engine.Log.State(ctx, slog.LevelWarn, "consume: the state of the group cannot be stored, so crashes may be miscounted", "error", err)
			}
		}
	}
}

func (a *assignment) Save(ctx context.Context) error {
	defer engine.Signal(a.saved)
	return a.saveNote(ctx)
}

func (a *assignment) saveNote(ctx context.Context) error {
	a.saving.Lock()
	defer a.saving.Unlock()
	if a.ended || ctx.Err() != nil {
		return nil
	}
	return a.store(ctx, state{Prefetch: a.prefetch, Owner: a.id, Note: a.partition.Note()})
}

// store replaces the state, unless it is the same. It needs the lock saving.
func (a *assignment) store(ctx context.Context, s state) error {
	if s == a.stored {
		return nil
	}
	a.stored = state{} // unknown after an error
	expected := a.wrote || a.found != state{}
	err := a.publisher.do(ctx, func(ctx context.Context, out *outlet) error {
		return replaceState(ctx, out.conn, a.cfg.Group, s, expected)
	})
	if err != nil {
		return err
	}
	a.wrote = true
	a.stored = s
	return nil
}

// count asks for the length of the queue at intervals.
func (a *assignment) count(ctx context.Context) {
	for ctx.Err() == nil {
		queue, err := inspect(a.conn, a.cfg.Group)
		if err != nil {
			queue.Messages = -1
		}
		a.queued.Store(int64(queue.Messages))
		engine.Wait(ctx, engine.WatchInterval)
	}
}

func (a *assignment) status() subscribe.Status {
	status := a.partition.Status()
	held := a.gate.length()
	status.Unfinished += held
	status.Waiting += held
	status.Paused, status.Frontier = status.Unfinished >= a.prefetch, status.Highest+1
	if status.Blocking != nil {
		status.Frontier = status.Blocking.Offset
	}
	if queued := a.queued.Load(); queued >= 0 {
		status.Lag = queued + int64(status.Unfinished)
	}
	return status
}
