package pg

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/wait"
)

// Postgres counts a closed connection until its backend has exited, so a refused one is tried several times.
const (
	roomAttempts = 20
	roomPause    = 100 * time.Millisecond
)

var errNoRoom = errors.New("a necessary connection waits for room")

// optionalKey has the value true in the context of a call of Optional.
type optionalKey struct{}

// room lets the necessary connections of a process displace its optional ones to the same hosts.
type room struct {
	mu       sync.Mutex
	optional map[context.Context]context.CancelFunc
	waiting  int // necessary connections that were refused, and are being tried again
}

// makingRoom calls connect. If Postgres has too many connections, it ends the optional and the idle ones, and calls connect again.
func makingRoom[C any](ctx context.Context, c Client, cfg *pgx.ConnConfig, connect func() (C, error)) (C, error) {
	tooMany := match.SQLState(pgerrcode.TooManyConnections)
	conn, err := connect()
	if !tooMany(err) {
		return conn, err
	}
	r := c.Process.roomOf(cfg, false)
	isOptional, _ := ctx.Value(optionalKey{}).(bool)
	hadOptional := r != nil && !isOptional
	if hadOptional {
		release := r.reserve()
		defer release()
	}
	hadIdle := c.CloseIdle()
	if !hadOptional && !hadIdle {
		return conn, err
	}
	for n := 0; n < roomAttempts && tooMany(err); n++ {
		wait.For(ctx, roomPause)
		c.CloseIdle()
		conn, err = connect()
	}
	return conn, err
}

func (r *room) enter(ctx context.Context, cancel context.CancelFunc) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting > 0 {
		return false
	}
	r.optional[ctx] = cancel
	return true
}

func (r *room) leave(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.optional, ctx)
}

// reserve ends the optional connections, and admits none until release is called.
func (r *room) reserve() (release func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting++
	for _, cancel := range r.optional {
		cancel()
	}
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.waiting--
	}
}
