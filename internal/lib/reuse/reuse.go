// Package reuse lets a command use a connection to Postgres again, instead of opening one for each read.
//
// It is no pool. It keeps at most one idle connection of each kind, for a second, and nobody waits for a busy one.
// No session is reset, and no statement is repeated. So code that leaves something in a session must call Forbid:
// a setting, a lock, a prepared statement or a temporary slot.
package reuse

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// idleFor is how long a connection is kept without a use.
const idleFor = time.Second

// scope has the idle connections of a command, or of its work on one entry.
type scope struct {
	mu    sync.Mutex
	idle  map[Kind]*idleConn
	ended bool
}

type idleConn struct {
	conn   *pgx.Conn
	expiry *time.Timer
}

// Kind says which connections can stand in for each other.
type Kind struct {
	// Use separates connections that are set up in different ways, and those of different entries.
	Use string

	host, database, role string
	port                 uint16
}

// KindOf returns the kind of the connections with a use and a configuration.
func KindOf(use string, cfg *pgx.ConnConfig) Kind {
	return Kind{Use: use, host: cfg.Host, port: cfg.Port, database: cfg.Database, role: cfg.User}
}

type contextKey struct{}

// Begin returns a context whose connections are reused. end closes those that are idle.
// Idle connections of an enclosing context are closed first, so that they do not add up.
func Begin(ctx context.Context) (_ context.Context, end func()) {
	CloseIdle(ctx)
	s := &scope{idle: map[Kind]*idleConn{}}
	return context.WithValue(ctx, contextKey{}, s), func() {
		s.mu.Lock()
		s.ended = true
		s.mu.Unlock()
		s.closeIdle()
	}
}

// Disable undoes Begin, for work that lasts, and whose connections must each find the present primary.
func Disable(ctx context.Context) context.Context {
	CloseIdle(ctx)
	return context.WithValue(ctx, contextKey{}, (*scope)(nil))
}

func scopeOf(ctx context.Context) *scope {
	s, _ := ctx.Value(contextKey{}).(*scope)
	return s
}

// origin is kept in the custom data of a connection that may be reused, under dataKey.
type origin struct {
	scope *scope
	kind  Kind
}

const dataKey = "walferry/reuse"

// Connect returns the idle connection of a kind, or else calls open.
// The caller passes it to Release, or closes it.
func Connect(ctx context.Context, kind Kind, open func() (*pgx.Conn, error)) (*pgx.Conn, error) {
	s := scopeOf(ctx)
	if s == nil {
		return open()
	}
	if conn := s.take(kind, nil); conn != nil {
		return conn, nil
	}
	conn, err := open()
	if err == nil {
		conn.PgConn().CustomData()[dataKey] = origin{s, kind}
	}
	return conn, err
}

// Forbid makes Release close conn.
func Forbid(conn *pgx.Conn) { delete(conn.PgConn().CustomData(), dataKey) }

// Release keeps conn for the next use, or closes it. The caller must not use it again.
func Release(conn *pgx.Conn) {
	const outsideTransaction = 'I'
	from, isAllowed := conn.PgConn().CustomData()[dataKey].(origin)
	isAtRest := !conn.IsClosed() && !conn.PgConn().IsBusy() && conn.PgConn().TxStatus() == outsideTransaction
	if !isAllowed || !isAtRest || !from.scope.keep(from.kind, conn) {
		disconnect(conn)
	}
}

// CloseIdle closes the idle connections of ctx, and reports whether there were any.
func CloseIdle(ctx context.Context) bool {
	s := scopeOf(ctx)
	return s != nil && s.closeIdle()
}

// keep reports whether it has made conn the idle connection of its kind.
func (s *scope) keep(kind Kind, conn *pgx.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended || s.idle[kind] != nil {
		return false
	}
	kept := &idleConn{conn: conn}
	kept.expiry = time.AfterFunc(idleFor, func() {
		if expired := s.take(kind, kept); expired != nil {
			disconnect(expired)
		}
	})
	s.idle[kind] = kept
	return true
}

// take removes the idle connection of a kind, and returns it or nil. Unless only is nil, it takes no other.
func (s *scope) take(kind Kind, only *idleConn) *pgx.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := s.idle[kind]
	if kept == nil || (only != nil && kept != only) {
		return nil
	}
	kept.expiry.Stop()
	delete(s.idle, kind)
	return kept.conn
}

func (s *scope) closeIdle() (hadAny bool) {
	s.mu.Lock()
	idle := s.idle
	s.idle = map[Kind]*idleConn{}
	s.mu.Unlock()
	for _, kept := range idle {
		kept.expiry.Stop()
		disconnect(kept.conn)
	}
	return len(idle) > 0
}

func disconnect(conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second) //nolint:forbidigo // an idle connection has no caller
	defer cancel()
	_ = conn.Close(ctx) // Postgres rolls back what is not committed
}
