package rabbitmq

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/walferry/walferry/consume/internal/engine"
)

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
