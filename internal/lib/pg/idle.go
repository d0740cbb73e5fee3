package pg

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// A Command uses a connection again, instead of opening one for each read.
//
// This is no pool. It keeps at most one idle connection of each kind, for a second, and nobody waits for a busy one.
// No session is reset, and no statement is repeated. So code that leaves something in a session must call ForbidReuse:
// a setting, a lock, a prepared statement or a temporary slot.

// idleFor is how long a connection is kept without a use.
const idleFor = time.Second

// idleSet has the idle connections of a process.
type idleSet struct {
	mu    sync.Mutex
	conns map[idleKind]*idleConn
	ended bool
}

type idleConn struct {
	conn   *pgx.Conn
	expiry *time.Timer
}

// idleKind says which connections can stand in for each other.
type idleKind struct {
	owner, purpose       string
	way                  Way
	host, database, role string
	port                 uint16
}

// origin is kept in the custom data of a connection that may be reused, under originKey.
type origin struct {
	set  *idleSet
	kind idleKind
}

const originKey = "walferry/reuse"

// ForbidReuse makes Release close conn.
func ForbidReuse(conn *pgx.Conn) { delete(conn.PgConn().CustomData(), originKey) }

// Release keeps conn for the next use, or closes it. The caller must not use it again.
func Release(conn *pgx.Conn) {
	const outsideTransaction = 'I'
	from, isAllowed := conn.PgConn().CustomData()[originKey].(origin)
	isAtRest := !conn.IsClosed() && !conn.PgConn().IsBusy() && conn.PgConn().TxStatus() == outsideTransaction
	if !isAllowed || !isAtRest || !from.set.keep(from.kind, conn) {
		disconnectIdle(conn)
	}
}

// keep reports whether it has made conn the idle connection of its kind.
func (s *idleSet) keep(kind idleKind, conn *pgx.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended || s.conns[kind] != nil {
		return false
	}
	kept := &idleConn{conn: conn}
	kept.expiry = time.AfterFunc(idleFor, func() {
		if expired := s.take(kind, kept); expired != nil {
			disconnectIdle(expired)
		}
	})
	s.conns[kind] = kept
	return true
}

// take removes the idle connection of a kind, and returns it or nil. Unless only is nil, it takes no other.
func (s *idleSet) take(kind idleKind, only *idleConn) *pgx.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := s.conns[kind]
	if kept == nil || (only != nil && kept != only) {
		return nil
	}
	kept.expiry.Stop()
	delete(s.conns, kind)
	return kept.conn
}

// close closes the idle connections of the chosen kinds, and reports whether there were any.
func (s *idleSet) close(isChosen func(idleKind) bool) (hadAny bool) {
	s.mu.Lock()
	kinds := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, kind := range kinds {
		if !isChosen(kind) {
			continue
		}
		if conn := s.take(kind, nil); conn != nil {
			disconnectIdle(conn)
			hadAny = true
		}
	}
	return hadAny
}

func (s *idleSet) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
}

func disconnectIdle(conn *pgx.Conn) {
	Disconnect(context.Background(), conn) //nolint:forbidigo // an idle connection has no caller
}
