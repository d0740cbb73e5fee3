package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"

	"github.com/walferry/walferry/consume/subscribe"
)

// Verdict is the decision that a failed record moves to a retry topic or to the dead letters.
type Verdict struct {
	Topic string
	// Omitted is set by Forward if the dead letter had no room for the value.
	Omitted bool

	group    string
	reason   error
	attempts int
	notified bool // see notify
}

// watchedError is an error whose handler must learn that its record is given up. The module saga returns such errors, and cannot import
// this package.
type watchedError interface {
	error
	GivenUp(ctx context.Context) error
}

// Headers returns the names and values that a forwarded record gets. They replace all of its headers for which [IsOwnHeader] is true.
func (v *Verdict) Headers(at Origin) [][2]string {
	reason := v.reason.Error()
	all := [][2]string{
		{subscribe.HeaderTopic, at.Topic},
		{subscribe.HeaderPartition, strconv.Itoa(int(at.Partition))},
		{subscribe.HeaderOffset, strconv.FormatInt(at.Offset, 10)},
		{subscribe.HeaderTimestamp, strconv.FormatInt(at.Time.UnixMilli(), 10)},
		{subscribe.HeaderGroup, v.group},
		{subscribe.HeaderAttempts, strconv.Itoa(v.attempts)},
		{subscribe.HeaderError, strings.ToValidUTF8(reason[:min(len(reason), 1000)], "")},
	}
	if at.Replays > 0 {
		all = append(all, [2]string{HeaderReplays, strconv.Itoa(at.Replays)})
	}
	return all
}

// HeaderReplays says how often a dead letter was replayed before. With JetStream and RabbitMQ, `walferry dlq replay` needs it to keep the
// order of a key.
const HeaderReplays = "consume-replays"

// IsOwnHeader reports whether a header is one of those that consumers add to a record that they forward.
func IsOwnHeader(name string) bool { return strings.HasPrefix(name, "consume-") }

// turn handles the items of a worker, until one is not finished, or its time slice is over.
func (e *Engine[R]) turn(w *worker[R]) {
	p := w.partition
	p.saved.Do(func() { e.save(p) })
	if w.batch && !p.stopping.Load() {
		e.call(w, w.items, setback{})
		return
	}
	for i, it := range w.items {
		if w.after != nil || w.holder != nil || p.stopping.Load() {
			return
		}
		if i > 0 && w.slice.over.Load() {
			return
		}
		var before setback
		if i == 0 && w.before != nil {
			before = *w.before
		}
		if p.admit != nil {
			if err := p.admit(it.Record); err != nil {
				w.after = &setback{err: err, failures: before.failures + 1, verdict: before.verdict}
				return
			}
		}
		if w.alone && before.verdict == nil {
			e.examine(p, it, &before)
		}
		if before.verdict != nil { // only the write of the dead letter is left
			e.move(w, it, before.failures, before.verdict)
		} else {
			e.call(w, w.items[i:i+1], before)
		}
	}
}

// failed decides what follows an error of the handler.
func (e *Engine[R]) failed(w *worker[R], items []*Item[R], before setback, path *callPath[R], err error) {
	p := w.partition
	attempts := before.failures + 1
	if path == nil {
		path = new(callPath[R])
	}
	// A handler of batches that keeps asking for a delay is in an outage too. Splitting its batches further would only multiply the calls.
	_, delayed := subscribe.Delay(err)
	delaysBatch := delayed && e.cfg.Batches
	unavailable := subscribe.IsUnavailable(err)
	cause := err
	if !unavailable && !delaysBatch {
		cause = nil
		w.reached = true
	}
	if p.ctx.Err() == nil {
		newKey := before.stalls == 0 && (unavailable || len(items) > 1)
		w.holder = e.recordResult(path, cause, newKey)
		if w.holder != nil {
			return
		}
	}
	at := p.source.Origin(items[0].Record)
	if p.tier > 0 {
		attempts = at.Attempts + 1
	}
	if unavailable && p.ctx.Err() == nil && e.Log.State(p.ctx, slog.LevelWarn, logUnavailable, About(at, attempts-1, err)...) {
		e.health.warned.Store(true)
	}
	switch topic := e.cfg.destination(p.tier, attempts, err); {
	case len(items) > 1: // only a record that fails alone is to blame
		for _, it := range items {
			it.maxBatch = max(len(items)/8, 1)
		}
		if !unavailable {
			e.Log.Event(p.ctx, slog.LevelWarn, "consume: a batch failed, its records are tried in smaller ones",
				"topic", at.Topic, "partition", at.Partition, "records", len(items), "error", err)
		}
	case unavailable:
		w.after = &setback{err: err, failures: before.failures, stalls: before.stalls + 1}
		e.report(at, subscribe.Postponed, err)
	case topic == "", p.ctx.Err() != nil: // a handler that fails because its partition moves has not used up an attempt
		w.after = &setback{err: err, failures: before.failures + 1}
		e.Log.Event(p.ctx, slog.LevelWarn, "consume: a handler failed, the key waits for another attempt", About(at, attempts, err)...)
		e.report(at, subscribe.Failed, err)
	default:
		e.move(w, items[0], before.failures, &Verdict{Topic: topic, group: e.cfg.Group, reason: err, attempts: attempts})
	}
}

// move finishes an item by writing its record to the verdict's topic.
func (e *Engine[R]) move(w *worker[R], it *Item[R], failures int, v *Verdict) {
	ctx := w.partition.ctx
	source := w.partition.source
	dead := v.Topic == e.cfg.DeadLetters
	at := source.Origin(it.Record)
	err := e.notify(ctx, v)
	if err == nil {
		v.Omitted = false
		err = source.Forward(ctx, it.Record, v)
	}
	if err == nil {
		source.Finish(it.Record)
		it.done.Store(true)
	}
	switch {
	case err != nil && dead:
		err = fmt.Errorf("write to the dead letters in %s: %w; the handler had failed: %s", v.Topic, err, v.reason.Error())
		w.after = &setback{err: err, failures: failures + 1, verdict: v}
		e.Log.Event(ctx, slog.LevelError, "consume: a record keeps its place, because it cannot become a dead letter", About(at, v.attempts, err)...)
		e.report(at, subscribe.Failed, err)
	case err != nil:
		err = fmt.Errorf("write to retry topic %s: %w; the handler had failed: %w", v.Topic, err, v.reason)
		w.after = &setback{err: err, failures: failures + 1}
		it.Record = source.Clone(it.Record) // the client may still send the bytes that it has
		e.Log.Event(ctx, slog.LevelError, "consume: a record is retried in place, because it cannot move to its retry topic", About(at, v.attempts, err)...)
		e.report(at, subscribe.Failed, err)
	case dead:
		message := "consume: a record became a dead letter"
		if v.Omitted {
			message += " without its value, which is too large: replay it before the record expires"
		}
		e.Log.Event(ctx, slog.LevelError, message, About(at, v.attempts, v.reason)...)
		e.report(at, subscribe.DeadLetter, v.reason)
	default:
		e.Log.Event(ctx, slog.LevelWarn, "consume: a record moved to a retry topic", append(About(at, v.attempts, v.reason), "retry_topic", v.Topic)...)
		e.report(at, subscribe.Forwarded, v.reason)
	}
}

// notify tells a handler that its record is about to become a dead letter, if its error asks for that. The record keeps its place until
// that has succeeded.
func (e *Engine[R]) notify(ctx context.Context, v *Verdict) error {
	watched, isWatched := errors.AsType[watchedError](v.reason)
	if !isWatched || v.notified || v.Topic != e.cfg.DeadLetters {
		return nil
	}
	err := watched.GivenUp(ctx)
	v.notified = err == nil
	return err
}

// About returns the attributes of a log line about a record.
func About(at Origin, attempts int, err error) []any {
	return append(at.attributes(), "attempts", attempts, "error", err)
}
