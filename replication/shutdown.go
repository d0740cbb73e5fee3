package replication

import (
	"errors"
	"syscall"
	"time"

	"github.com/jackc/pgerrcode"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
)

// ErrServerShutdown means that Postgres is shutting down and the grace period, Watch.Grace, has expired.
var ErrServerShutdown = errors.New("the server is shutting down")

// shutdown has the signs of an orderly shutdown. The first is that Postgres ends the connection of the
// Watch with an error, which it does not in a crash. But pg_terminate_backend looks the same.
type shutdown struct {
	// isCertain is true if the server has then refused a new connection. A proxy may hide that.
	isCertain bool
	// deadline is when an event stops waiting for an answer, because Postgres may be waiting for us.
	deadline time.Time
}

// after returns what remains of the signs after an attempt to connect, or nil. s may be nil.
func (s *shutdown) after(attempt error) *shutdown {
	refusedByProxy := match.SQLClass(pgerrcode.ConnectionException)(attempt)
	serverAnswers := attempt == nil || sqlState(attempt) != "" && !refusedByProxy
	switch {
	case s == nil:
		return nil
	case isDown(attempt):
		return &shutdown{isCertain: true, deadline: s.deadline}
	case serverAnswers:
		return nil
	}
	return s
}

// isDown reports whether the error of an attempt to connect says that the stream's server is down.
// ErrInRecovery and pg.ErrOtherServer mean that another host of the DSN has answered. Other errors,
// such as too many connections, do not indicate a shutdown.
func isDown(err error) bool {
	return sqlState(err) == pgerrcode.CannotConnectNow || match.Is(syscall.ECONNREFUSED, ErrInRecovery, pg.ErrOtherServer)(err)
}
