package saga

import (
	"log/slog"
	"sync"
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
