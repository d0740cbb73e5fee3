package pghosts

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/reuse"
	"github.com/walferry/walferry/internal/lib/wait"
)

// Postgres counts a closed connection until its backend has exited, so a refused one is tried several times.
const (
	roomAttempts = 20
	roomPause    = 100 * time.Millisecond
)

var errNoRoom = errors.New("a necessary connection waits for room")

// optionalKey is the listKey under which the shared map has a *room.
type optionalKey string

// room lets the necessary connections of a process displace its optional ones to the same hosts.
type room struct {
	mu       sync.Mutex
	optional map[context.Context]context.CancelFunc
	waiting  int // necessary connections that were refused, and are being tried again
}

// Optional calls use, which opens and closes a connection that the process can do without. The context of use
// ends if the hosts of cfg refuse another connection at a limit. ctx must come from Share for that.
func Optional(ctx context.Context, cfg *pgx.ConnConfig, use func(context.Context) error) error {
	all := Share(ctx).Value(contextKey{}).(*sync.Map)
	stored, _ := all.LoadOrStore(optionalKey(listKey(cfg)), &room{optional: map[context.Context]context.CancelFunc{}})
	r := stored.(*room)

	// use gets the preferred host, but not the room: its own connection displaces no other.
	own := new(sync.Map)
	if preferred, ok := all.Load(listKey(cfg)); ok {
		own.Store(listKey(cfg), preferred)
	}
	ctx, cancel := context.WithCancel(context.WithValue(ctx, contextKey{}, own))
	defer cancel()
	if !r.enter(ctx, cancel) {
		return errNoRoom
	}
	defer r.leave(ctx)
	return use(ctx)
}

// MakingRoom calls connect. If Postgres has too many connections, it ends the optional and the idle ones, and calls connect again.
func MakingRoom[C any](ctx context.Context, cfg *pgx.ConnConfig, connect func() (C, error)) (C, error) {
	tooMany := match.SQLState(pgerrcode.TooManyConnections)
	conn, err := connect()
	all, shared := ctx.Value(contextKey{}).(*sync.Map)
	if !shared || !tooMany(err) {
		return conn, err
	}
	stored, hadOptional := all.Load(optionalKey(listKey(cfg)))
	if hadOptional {
		release := stored.(*room).reserve()
		defer release()
	}
	hadIdle := reuse.CloseIdle(ctx)
	if !hadOptional && !hadIdle {
		return conn, err
	}
	for n := 0; n < roomAttempts && tooMany(err); n++ {
		wait.For(ctx, roomPause)
		reuse.CloseIdle(ctx)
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
