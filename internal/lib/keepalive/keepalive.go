// Package keepalive keeps a proxy from closing the connections of a command as idle. Proxies ignore TCP keepalives.
//
// A query cannot do this. A connection is also silent during a long statement, and while its reader waits for the broker
// in the middle of a result. A query would also end the snapshot that a new slot has exported. So a silent connection
// sends a Sync message instead. Between two requests it changes nothing, and Postgres answers it with ReadyForQuery.
//
// Each write on such a connection must be a whole request. That excludes COPY FROM, pipelines and replication streams.
package keepalive

import (
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// interval is the time between two checks, so a connection is silent for at most twice as long.
const interval = 10 * time.Second

// Configure changes cfg so that its connections are kept alive until they are closed.
func Configure(cfg *pgconn.Config) { ConfigureWith(cfg, []byte(syncMessage)) }

// ConfigureWith is Configure for a connection on which Postgres refuses a Sync while it works on a request. The message
// whileBusy then takes its place. It must have no effect and no answer, even if it arrives after the request has ended.
func ConfigureWith(cfg *pgconn.Config, whileBusy []byte) {
	build := cfg.BuildFrontend
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		if _, configured := w.(*writer); configured { // cfg comes from another connection
			return build(r, w)
		}
		out := &writer{socket: w, whileBusy: whileBusy}
		out.answers = newReader(r, out.answered)
		return build(out.answers, out)
	}
}

const syncMessage = "S\x00\x00\x00\x04"

// writer passes on requests, and fills the silence between them. pgx writes a batch to the socket directly. That is
// safe, because a socket does not interleave concurrent writes.
type writer struct {
	socket    io.Writer
	answers   *reader
	whileBusy []byte
	loggedIn  sync.Once
	busy      atomic.Bool // a request is not answered yet

	mu   sync.Mutex // no request may come between the choice of a message and its write
	used bool       // since the last check
}

func (w *writer) Write(request []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used = true
	w.busy.Store(true)
	return w.socket.Write(request)
}

func (w *writer) answered() {
	w.busy.Store(false)
	w.loggedIn.Do(w.schedule)
}

func (w *writer) schedule() { time.AfterFunc(interval, w.check) }

func (w *writer) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	var err error
	switch {
	case w.used:
		w.used = false
	case w.busy.Load():
		go w.answers.readAhead()
		_, err = w.socket.Write(w.whileBusy)
	default:
		_, err = io.WriteString(w.socket, syncMessage)
	}
	if err == nil { // otherwise the connection is closed, or its next request fails too
		w.schedule()
	}
}
