package consume

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const (
	logPeriod = 30 * time.Second
	logBurst  = 10 // lines about single records, for each message and period
)

// journal is a log that sums up repeated lines.
type journal struct {
	log   *slog.Logger
	mu    sync.Mutex
	lines map[string]*line // by message
}

type line struct {
	since   time.Time
	written int
	omitted int
	level   slog.Level
	args    []any // of the last omitted one
}

// event logs the first lines of a period with that message, and counts the others.
func (j *journal) event(ctx context.Context, level slog.Level, message string, args ...any) {
	j.mu.Lock()
	l := j.line(message)
	write := l.written < logBurst
	if write {
		l.written++
	} else {
		l.omitted, l.level, l.args = l.omitted+1, level, args
	}
	j.mu.Unlock()
	if write {
		j.log.Log(ctx, level, message, args...)
	}
}

// state logs a condition that lasts, once in a period. It reports whether it has written the line.
func (j *journal) state(ctx context.Context, level slog.Level, message string, args ...any) bool {
	j.mu.Lock()
	l := j.line(message)
	l.written++
	write := l.written == 1
	j.mu.Unlock()
	if write {
		j.log.Log(ctx, level, message, args...)
	}
	return write
}

func (j *journal) line(message string) *line {
	if j.lines[message] == nil {
		j.lines[message] = &line{since: time.Now()}
	}
	return j.lines[message]
}

// forget lets the next line of these states be written immediately.
func (j *journal) forget(messages ...string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, message := range messages {
		delete(j.lines, message)
	}
}

// flush ends the periods of at least that age, each with its last omitted line and their number.
func (j *journal) flush(ctx context.Context, age time.Duration) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for message, l := range j.lines {
		if time.Since(l.since) < age {
			continue
		}
		if delete(j.lines, message); l.omitted > 0 {
			j.log.Log(ctx, l.level, message, append(l.args, "times", l.omitted)...)
			j.line(message).written = logBurst // while it lasts, one line for each period is enough
		}
	}
}
