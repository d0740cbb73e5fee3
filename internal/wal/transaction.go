package wal

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
)

// exactlyOnce delivers events in Kafka transactions. Events count as delivered
// once checkpoint.Keeper commits them together with their checkpoint. The
// session and Keeper goroutines share the open transaction: only the one that
// holds the lock may change it.
type exactlyOnce struct {
	atLeastOnce
	kafka *kafka.Sink
	// maxEvents limits the events of one Kafka transaction.
	maxEvents int
	// uncut counts the events since the last Cut. That includes ignored events,
	// because they take room in inflight too.
	uncut int
	// lock is a mutex, which is full while it is held. A wait for a sync.Mutex
	// would stop the fake clock of a simulation.
	lock chan struct{}
	// held is true while the session's goroutine has the lock.
	held bool
	// due asks the checkpoint.Keeper to commit the open Kafka transaction.
	due chan struct{}
	// committed tells the session's goroutine that a Kafka transaction was
	// committed.
	committed chan struct{}
}

const (
	// maxTransactionBytes and maxTransactionTime limit a Kafka transaction,
	// because consumers see its events only after the commit. The byte limit
	// does not affect memory use: records are reused once the brokers
	// acknowledge them.
	maxTransactionBytes = 64 << 20
	maxTransactionTime  = time.Second
	// transactionLinger is the minimum producer linger with exactly-once. In a
	// backlog, events wait for the Kafka commit anyway.
	transactionLinger = 20 * time.Millisecond
)

// transactor is a state.Store that can commit events together with a
// checkpoint.
type transactor interface {
	Transact(ctx context.Context, systemID string, events broker.Config) (*checkpointtopic.Store, *kafka.Sink, error)
}

// attach makes k commit the events together with its checkpoints.
func (d *exactlyOnce) attach(k *checkpoint.Keeper) {
	k.Transaction, k.Due, k.Interval = d, d.due, min(k.Interval, maxTransactionTime)
	k.AwaitEnds = d.kafka.AwaitNewTopics
}

func (d *exactlyOnce) receive(context.Context) (*replication.Message, error) {
	m, err := d.next()
	d.sentAll = err == nil && m.Keepalive()
	return m, err
}

// next returns the next message from Postgres. While waiting it releases
// d.lock, so that checkpoint.Keeper can commit the Kafka transaction.
func (d *exactlyOnce) next() (*replication.Message, error) {
	if d.held && d.stream.More() {
		return d.stream.Receive()
	}
	if d.Pending() && !d.stream.More() {
		d.sink.FlushLinger()
		// Do not request a Kafka commit in the middle of a Postgres
		// transaction, whose COMMIT is about to arrive. Otherwise its end LSN
		// would not be checkpointed until the next Kafka transaction.
		d.unsent = d.inflight.InTransaction()
		if !d.unsent {
			wait.Wake(d.due)
		}
	}
	d.release()
	defer d.acquire()
	return d.stream.Receive()
}

func (d *exactlyOnce) publish(ctx context.Context, to sink.Sink, ev *decode.Event, at time.Time) error {
	if err := d.atLeastOnce.publish(ctx, to, ev, at); err != nil {
		return err
	}
	d.uncut++
	return d.waitForRoom(ctx, d.maxEvents, maxTransactionBytes)
}

// hold releases d.lock, so that checkpoint.Keeper can commit the earlier events.
func (d *exactlyOnce) hold(await func(idle func() time.Time) error) error {
	d.release()
	defer d.acquire()
	return await(func() time.Time {
		if d.unsent {
			d.Flush()
			wait.Wake(d.due)
		}
		return time.Time{}
	})
}

func (d *exactlyOnce) awaitAcks(ctx context.Context) error { return d.waitForRoom(ctx, 1, 1) }

// waitForRoom requests commits until the open Kafka transaction is below the
// given numbers of events and bytes.
func (d *exactlyOnce) waitForRoom(ctx context.Context, events, bytes int) error {
	for d.kafka.Full(events, bytes) || d.uncut >= d.maxEvents {
		d.release()
		err := d.commit(ctx)
		d.acquire()
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *exactlyOnce) end() { d.release() }

func (d *exactlyOnce) drain(ctx context.Context) error {
	err := d.atLeastOnce.drain(ctx)
	for err == nil && d.inflight.Pending() > 0 {
		err = d.commit(ctx)
	}
	return err
}

// commit asks checkpoint.Keeper to commit the Kafka transaction now instead of
// at its next interval, and waits for the commit.
func (d *exactlyOnce) commit(ctx context.Context) error {
	wait.Wake(d.due)
	select {
	case <-d.committed:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// acquire takes d.lock for the session goroutine. checkpoint.Keeper holds that
// lock only briefly, and never while waiting for the brokers.
func (d *exactlyOnce) acquire() {
	d.lock <- struct{}{}
	d.held = true
}

// release unlocks d.lock if the session goroutine holds it.
func (d *exactlyOnce) release() {
	if d.held {
		d.held = false
		<-d.lock
	}
}

// Pause implements checkpoint.Transaction.
func (d *exactlyOnce) Pause(ctx context.Context) (resume func(), err error) {
	select {
	case d.lock <- struct{}{}:
		return func() { <-d.lock }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Submitted implements checkpoint.Transaction.
func (d *exactlyOnce) Submitted() replication.Progress { return d.inflight.Submitted() }

// Cut implements checkpoint.Transaction.
func (d *exactlyOnce) Cut() {
	d.kafka.Cut()
	d.uncut = 0
}

// Committed implements checkpoint.Transaction.
func (d *exactlyOnce) Committed() {
	d.kafka.Committed()
	wait.Wake(d.committed)
}
