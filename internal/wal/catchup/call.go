package catchup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
)

const (
	// callTime limits a connection attempt, and a call that reads no WAL. The client keeps the time: a process that hangs obeys no statement_timeout.
	callTime = 10 * time.Second
	// slowestSkip is how many bytes of WAL a healthy server skips in a second, at least.
	slowestSkip = 32 << 20
)

// errLate is in the error of a call that has missed its deadline.
var errLate = errors.New("a process of the catch-up has not answered")

// timeToRead returns the limit for a call that reads the WAL between two LSNs.
func timeToRead(from, to event.LSN) time.Duration {
	return callTime + time.Duration(max(0, distance(from, to))/slowestSkip)*time.Second
}

// late returns the error of a call that has taken longer than limit.
func (c *conn) late(limit time.Duration) error {
	return &hint.Error{
		Err: errLate, Reason: fmt.Sprintf("a process of the catch-up, pid %d, has not answered within %s", c.pid, limit),
		Hint: fmt.Sprintf("if it still exists, its copy of the slot keeps WAL: `SELECT pg_catalog.pg_terminate_backend(%d)`; "+
			"if it is stopped, also `kill -CONT %[1]d` on the host of Postgres", c.pid),
	}
}

// call runs do with a deadline. A connection that misses it is closed.
func (c *conn) call(ctx context.Context, limit time.Duration, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, c.late(limit))
	defer cancel()
	err := do(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// ask is QueryRow within callTime.
func (c *conn) ask(ctx context.Context, sql string, args ...any) pgx.Row {
	return scanner(func(into ...any) error {
		return c.call(ctx, callTime, func(ctx context.Context) error { return c.QueryRow(ctx, sql, args...).Scan(into...) })
	})
}

type scanner func(into ...any) error

func (s scanner) Scan(into ...any) error { return s(into...) }
