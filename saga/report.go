package saga

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// Counts says what one engine has seen of the sagas of one name. The module saga/sagametrics shows it to Prometheus.
type Counts struct {
	Timeouts      int // of any command
	Compensations int // that have begun

	// Each end of a saga is in one of these. Resolved are those that a person has ended.
	Completed, Compensated, Resolved int

	// These messages were skipped: commands whose deadline had passed, and whatever came from a replay.
	PastDeadline, Replayed int
}

// Counts returns the counts since [NewEngine] for each saga that the engine defines, serves or has handled. Unlike [Engine.Stats], they
// differ between instances.
func (e *Engine) Counts() map[string]Counts {
	e.counts.mu.Lock()
	defer e.counts.mu.Unlock()
	all := map[string]Counts{}
	for saga, c := range e.counts.bySaga {
		all[saga] = *c
	}
	return all
}

type counter struct {
	mu     sync.Mutex
	bySaga map[string]*Counts
}

// add counts the news. Without any, it makes the saga known.
func (c *counter) add(saga string, all ...news) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bySaga == nil {
		c.bySaga = map[string]*Counts{}
	}
	if c.bySaga[saga] == nil {
		c.bySaga[saga] = new(Counts)
	}
	counts := c.bySaga[saga]
	for _, n := range all {
		switch n.event {
		case stepTimedOut:
			counts.Timeouts++
		case compensationBegan:
			counts.Compensations++
		case sagaCompleted:
			counts.Completed++
		case sagaCompensated:
			counts.Compensated++
		case sagaResolved:
			counts.Resolved++
		case deadlinePassed:
			counts.PastDeadline++
		case replaySkipped:
			counts.Replayed++
		}
	}
}

// news is something that an operator should know of. It has no data, no ID, and no text of a participant or a person.
type news struct {
	event        logEvent
	step, detail string
}

// logEvent is the message of a log line.
type logEvent string

const (
	stepTimedOut      logEvent = "saga: a step has timed out"
	messageGivenUp    logEvent = "saga: a consumer has given up a message"
	compensationBegan logEvent = "saga: the compensation begins"
	sagaCompleted     logEvent = "saga: completed"
	sagaCompensated   logEvent = "saga: compensated"
	sagaStuck         logEvent = "saga: stuck, see its field problem"
	sagaResolved      logEvent = "saga: resolved by a person"
	onEndSkipped      logEvent = "saga: OnEnd was not called"
	deadlinePassed    logEvent = "saga: a command is skipped, because its deadline has passed by the clock of this database"
	replaySkipped     logEvent = "saga: a replayed message is skipped"
)

func (e logEvent) level() slog.Level {
	switch e {
	case sagaCompleted:
		return slog.LevelDebug
	case compensationBegan, sagaCompensated, sagaResolved, replaySkipped:
		return slog.LevelInfo
	case sagaStuck:
		return slog.LevelError
	}
	return slog.LevelWarn
}

// report logs and counts. It names a saga by its start time, because its ID is the key of its messages.
func (e *Engine) report(ctx context.Context, saga string, started time.Time, all ...news) {
	e.counts.add(saga, all...)
	for _, n := range all {
		attributes := []slog.Attr{slog.String("saga", saga)}
		if !started.IsZero() {
			attributes = append(attributes, slog.Time("started", started))
		}
		if n.step != "" {
			attributes = append(attributes, slog.String("step", n.step))
		}
		if n.detail != "" {
			attributes = append(attributes, slog.String("detail", n.detail))
		}
		e.cfg.Log.LogAttrs(ctx, n.event.level(), string(n.event), attributes...)
	}
}
