package rabbitmq

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/event"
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

// record never changes. Handlers get a copy of its message.
type record struct {
	message  event.Message
	delivery amqp.Delivery
	replays  int
}

func newRecord(d amqp.Delivery) *record {
	delete(d.Headers, "x-delivery-count") // the queue has added these
	delete(d.Headers, "x-acquired-count")
	m := event.Message{Topic: d.RoutingKey, Time: d.Timestamp, Value: d.Body, Headers: event.Headers(d.Headers)}
	if m.Value == nil { // only a header makes a tombstone
		m.Value = []byte{}
	}
	replays := 0
	if topic := m.Headers[subscribe.HeaderTopic]; topic != "" && d.Exchange == "" { // a replayed dead letter, or a leftover
		m.Topic = topic
		if m.Headers[subscribe.HeaderGroup] != "" {
			earlier, _ := strconv.Atoi(m.Headers[engine.HeaderReplays])
			replays = earlier + 1
		}
	}
	if d.ContentType != "" && (m.Headers["cloudEvents_specversion"] != "" || !isDefaultType(d.ContentType)) {
		m.Headers["content-type"] = d.ContentType
	}
	return &record{event.Normalize(m), d, replays}
}

// isDefaultType reports whether walferry gives this content type to events that have no such header with other brokers.
func isDefaultType(contentType string) bool {
	return contentType == "application/json" || contentType == "application/octet-stream" || contentType == "text/plain"
}

func (*assignment) Describe(r *record) ([]byte, int64, int) {
	return r.message.Key, int64(r.delivery.DeliveryTag), len(r.delivery.Body)
}

// Name is a hash, because the delivery tag is another one in each assignment.
func (*assignment) Name(r *record) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %s", r.delivery.MessageId, r.message.Topic, r.message.Key, r.delivery.Body))
	return hex.EncodeToString(sum[:8])
}

func (*assignment) Clone(r *record) *record { return r }

// Resume has nothing to do: each acknowledgement lets RabbitMQ deliver another message.
func (*assignment) Resume() {}

// Finish ignores an error, which also closes the connection and so ends the assignment.
func (a *assignment) Finish(r *record) {
	_ = a.channel.Ack(r.delivery.DeliveryTag, false)
	a.unacked.Add(-1)
	a.finished.Store(true)
}

func (*assignment) Origin(r *record) engine.Origin {
	return engine.Origin{Topic: r.message.Topic, Offset: int64(r.delivery.DeliveryTag), Time: r.message.Time, Replays: r.replays, ID: r.delivery.MessageId}
}

func (a *assignment) Call(call *engine.Call[*record]) error {
	return engine.CallWithMessages(&a.cfg, a.handlers, call, func(r *record) event.Message { return r.message })
}

// copyOf returns a message to publish. It leaves out what RabbitMQ would act on: an expiration, a user, and further routing keys.
func copyOf(d *amqp.Delivery) amqp.Publishing {
	message := amqp.Publishing{
		Headers: amqp.Table{}, Body: d.Body, MessageId: d.MessageId, Type: d.Type, Timestamp: d.Timestamp, AppId: d.AppId,
		ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo, Priority: d.Priority,
	}
	maps.Copy(message.Headers, d.Headers)
	delete(message.Headers, "CC")
	delete(message.Headers, "BCC")
	return message
}

// Forward writes a dead letter.
func (a *assignment) Forward(ctx context.Context, r *record, v *engine.Verdict) error {
	letter, at := copyOf(&r.delivery), a.Origin(r)
	maps.DeleteFunc(letter.Headers, func(name string, _ any) bool { return engine.IsOwnHeader(name) })
	if at.Time.IsZero() {
		at.Time = time.Now()
	}
	for _, h := range v.Headers(at) {
		letter.Headers[h[0]] = h[1]
	}
	return a.publisher.publish(ctx, v.Topic, letter)
}

const (
	// holdTime is how long a record waits for an instance that connects again, or for other records before a hand-over.
	holdTime       = 10 * time.Second
	reviewInterval = 100 * time.Millisecond
	turnInterval   = 2 * time.Millisecond // between two looks at the records that delay a hand-over
	// readsPerWrite limits the log of the list's queue, in which RabbitMQ keeps each read until the message is replaced.
	readsPerWrite = 1000
	// mostMisses limits the vain looks for the queue of a topic that the list lacks, as it does for one that was added during an alarm.
	// Each costs three round trips, and a binding that was made by hand may bring any number of topics.
	mostMisses = 100
)

// finding is the result of a review.
type finding int

const (
	keepWaiting finding = iota
	madeRoom
	finishTurn // and then hand over
	handOver
)

// watchGate reviews what the gate holds until stop is closed, or the queue must go to another instance.
func (a *assignment) watchGate(ctx context.Context, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-a.gate.holds:
		}
		wasCrowded := 2*a.gate.length() >= a.prefetch
		found, err := a.review(ctx)
		if found == handOver {
			return
		}
		a.failure.Store(&err)
		if err != nil && ctx.Err() == nil {
			a.engine.Log.State(ctx, slog.LevelWarn, "consume: events of a topic that this instance lacks wait, and so do their keys", "error", err)
		}
		if err == nil && a.reviews.Add(1)%readsPerWrite == 0 {
			a.compactTopics(ctx)
		}
		switch {
		case found == finishTurn:
			for range reviewInterval / turnInterval {
				if a.partition.Status().Unfinished > 0 {
					engine.Wait(ctx, turnInterval)
				}
			}
		case found == keepWaiting || !wasCrowded:
			engine.Wait(ctx, reviewInterval)
		}
	}
}

// blockage returns an error if the gate holds all that RabbitMQ delivers, and the last review has failed.
func (a *assignment) blockage() error {
	err := a.failure.Load()
	if err == nil || *err == nil || a.gate.length() < a.prefetch {
		return nil
	}
	return fmt.Errorf("the group waits behind events of a topic that this instance lacks: %w", *err)
}

// review decides about each topic that the gate holds.
func (a *assignment) review(ctx context.Context) (finding, error) {
	byHand, gone := map[route]bool{}, map[*record]bool{}
	defer a.gate.release(byHand, gone)
	// An instance declares or records a topic before it binds it. So what is read after a delivery explains that delivery.
	strangers := a.gate.strangers()
	if len(strangers) == 0 {
		return keepWaiting, nil
	}
	listed, err := a.readTopics(ctx, a.conn, true)
	untracked := isRefused(err)
	if err != nil && !untracked {
		return keepWaiting, err
	}
	found := keepWaiting
	for topic, held := range strangers {
		var d demand
		if !untracked {
			if d, err = a.demandFor(topic, listed); err != nil {
				return keepWaiting, err
			}
		}
		waited := time.Since(held[0].since)
		switch {
		case d.queue == "": // no instance has made the binding
			for _, h := range held {
				byHand[h.route()] = true
			}
		case d.running && a.turnIsOver(waited):
			a.engine.Log.Event(ctx, slog.LevelInfo, "consume: the queue is handed over, because only another instance has a topic", "topic", topic)
			return handOver, nil
		case d.running:
			found = finishTurn
		case waited > holdTime || d.abandoned:
			if err := a.setAside(ctx, held, d); err != nil {
				return keepWaiting, err
			}
			for _, h := range held {
				gone[h.record] = true
			}
		}
	}
	if len(byHand)+len(gone) > 0 {
		return madeRoom, nil
	}
	return found, nil
}

// turnIsOver reports whether a record for another instance has waited long enough. Finishing its own records first makes each
// turn count, if the other instance lacks a topic too. A hand-over forgets attempts, so each used one earns time for the next.
func (a *assignment) turnIsOver(waited time.Duration) bool {
	status := a.partition.Status()
	if status.Blocking != nil {
		a.attempts = max(a.attempts, min(status.Blocking.Failures, a.cfg.Attempts))
	}
	earned := time.Duration(a.attempts) * (a.cfg.MaxBackoff + max(a.cfg.Timeout, holdTime))
	return status.Unfinished == 0 || waited > holdTime+earned
}

// demand says who in the group has asked for the topic of a message.
type demand struct {
	queue     string // for its leftovers: that of the same name, or else of the first wildcard that matches
	running   bool   // an instance with a matching topic runs
	abandoned bool   // the queue has leftovers, so the wait for such an instance is over
}

func (a *assignment) demandFor(topic string, listed []string) (d demand, _ error) {
	isOther := func(binding string) bool { return binding == topic || !matches(binding, topic) }
	bindings := slices.DeleteFunc(slices.Clone(listed), isOther)
	if slices.Contains(listed, topic) || a.misses < mostMisses {
		bindings = slices.Insert(bindings, 0, topic)
	}
	for _, binding := range bindings {
		name := topicQueue(a.cfg.Group, binding)
		queue, err := inspect(a.conn, name)
		if isMissing(err) || isRefused(err) { // a person may have deleted it, so that the group forgets the topic
			continue
		}
		if err != nil {
			return d, fmt.Errorf("look for queue %s: %w", name, err)
		}
		if d.queue == "" {
			d.queue = name
			d.abandoned = queue.Messages > 0
		}
		d.running = d.running || queue.Consumers > 0
	}
	if d.queue == "" {
		a.misses++
	}
	return d, nil
}

// setAside moves records to the queue of a topic. Each keeps its topic in the way of a replayed dead letter.
func (a *assignment) setAside(ctx context.Context, records []heldRecord, d demand) error {
	copies := make([]amqp.Publishing, len(records))
	for i, r := range records {
		copies[i] = copyOf(&r.delivery)
		copies[i].Headers[subscribe.HeaderTopic] = r.message.Topic
	}
	log, topic := a.engine.Log, records[0].message.Topic
	err := a.publisher.publish(ctx, d.queue, copies...)
	switch _, full := errors.AsType[fullError](err); {
	case full && d.abandoned: // a policy makes the queue refuse, instead of dropping its oldest
		log.State(ctx, slog.LevelError, "consume: no instance has the topic of some events, and their queue is full, so they are dropped",
			"topic", topic, "queue", d.queue)
	case err != nil:
		return fmt.Errorf("no running instance has the topic %s, and its events cannot move to queue %s: %w", topic, d.queue, err)
	default:
		log.State(ctx, slog.LevelWarn, "consume: no instance has the topic of some events, so up to 1 GiB of them are kept for 7 days; "+
			"add it to Config.Topics to get them, or delete its binding if it was removed for good", "topic", topic, "queue", d.queue)
	}
	for _, r := range records {
		a.Finish(r.record)
	}
	return nil
}

func (r *record) route() route { return route{r.delivery.Exchange, r.message.Topic} }
