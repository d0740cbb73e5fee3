package rabbitmq

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/walferry/walferry/consume/internal/engine"
)

const (
	// holdTime is how long a record waits for an instance that connects again, or for other records before a hand-over.
	holdTime       = 10 * time.Second
	reviewInterval = 100 * time.Millisecond
	// readsPerWrite limits the log of the list's queue, in which RabbitMQ keeps each read until the message is replaced.
	readsPerWrite = 1000
)

// finding is the result of a review.
type finding int

const (
	keepWaiting finding = iota
	madeRoom
	handOver
)

// watchGate reviews what the gate holds until stop is closed, or the queue must go to another instance.
func (a *assignment) watchGate(ctx context.Context, stop <-chan struct{}) {
	for reads := 1; ; reads++ {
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
		if err == nil && reads%readsPerWrite == 0 {
			err = a.writeTopics(ctx, true)
		}
		if err != nil && ctx.Err() == nil {
			a.engine.Log.State(ctx, slog.LevelWarn, "consume: events of a topic that this instance lacks wait, and so do their keys", "error", err)
		}
		if found != madeRoom || !wasCrowded {
			engine.Wait(ctx, reviewInterval)
		}
	}
}

// review decides about each topic that the gate holds.
func (a *assignment) review(ctx context.Context) (finding, error) {
	byHand, gone := map[route]bool{}, map[*record]bool{}
	defer a.gate.release(byHand, gone)
	// An instance records a topic before it binds it. So a list that is read after a delivery explains that delivery.
	strangers := a.gate.strangers()
	if len(strangers) == 0 {
		return keepWaiting, nil
	}
	listed, err := a.readTopics(ctx, a.conn)
	if err != nil {
		return keepWaiting, err
	}
	for topic, held := range strangers {
		d, err := a.demandFor(topic, listed)
		if err != nil {
			return keepWaiting, err
		}
		overdue := time.Since(held[0].since) > holdTime
		switch {
		case len(d.queues) == 0: // no instance has made the binding
			for _, h := range held {
				byHand[h.route()] = true
			}
		case d.running:
			// Finishing its own records first makes each turn count, if the other instance lacks a topic too.
			if overdue || a.partition.Status().Unfinished == 0 {
				a.engine.Log.Event(ctx, slog.LevelInfo, "consume: the queue is handed over, because only another instance has a topic", "topic", topic)
				return handOver, nil
			}
		case overdue || d.abandoned:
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
	return keepWaiting, nil
}

// demand says who in the group has asked for the topic of a message.
type demand struct {
	queues    []string // of the recorded topics that match it
	running   bool     // an instance with one of these topics runs
	abandoned bool     // each of the queues has leftovers, so the wait for such an instance is over
}

func (a *assignment) demandFor(topic string, listed []string) (demand, error) {
	d := demand{abandoned: true}
	for _, binding := range listed {
		if !matches(binding, topic) {
			continue
		}
		name := topicQueue(a.cfg.Group, binding)
		queue, err := inspect(a.conn, name)
		if isMissing(err) { // a person has deleted it, so that the group forgets the topic
			continue
		}
		if err != nil {
			return d, fmt.Errorf("look for queue %s: %w", name, err)
		}
		d.queues = append(d.queues, name)
		d.running = d.running || queue.Consumers > 0
		d.abandoned = d.abandoned && queue.Messages > 0
	}
	return d, nil
}
