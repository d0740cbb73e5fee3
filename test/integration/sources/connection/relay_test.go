package connection

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// relay stands in for the proxy of a managed Postgres, in front of a real server. Set its exported fields before it starts.
type relay struct {
	DropsSettings bool   // passes on only those parameters of the start-up packet that Neon's proxy does
	InventsPID    bool   // gives each client a random process ID, as Neon's proxy does
	Refuses       string // queries that contain it fail with RefusesWith, a SQLSTATE
	RefusesWith   string
	Ignores       string // queries that contain it are rolled back

	dsn  string      // set by behindRelay
	down atomic.Bool // clients get Neon's error for a server that it cannot reach

	starts, rows passingError // of START_REPLICATION, and of a row or a change that contains its text
}

// passingError is an answer of a managed service that replaces that of the server, a number of times.
type passingError struct {
	mu         sync.Mutex
	code, text string
	left       int
}

// always is a number of times that no test reaches.
const always = 1 << 30

// set makes the next messages with a text fail.
func (e *passingError) set(code, text string, times int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.code, e.text, e.left = code, text, times
}

func (e *passingError) isOver() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.left == 0
}

// replacing returns the error that takes the place of a message, or nil.
func (e *passingError) replacing(message []byte) *pgproto3.ErrorResponse {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.left == 0 || !bytes.Contains(message, []byte(e.text)) {
		return nil
	}
	e.left--
	return &pgproto3.ErrorResponse{Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: e.code, Message: "the service has failed"}
}

// behind lets the world's commands reach Postgres through a relay. The server must not ask for TLS or a password.
func behind(w *world.World, r *relay) *relay {
	w.T.Helper()
	db := &w.Cfg.Databases[0]
	cfg, err := pgx.ParseConfig(db.DSN.Reveal())
	if err != nil {
		w.T.Fatal(err)
	}
	upstream := net.JoinHostPort(cfg.Host, fmt.Sprint(cfg.Port))
	db.DSN = config.Secret(strings.Replace(db.DSN.Reveal(), upstream, r.listen(w.T, upstream), 1))
	return r
}

func (r *relay) listen(t *testing.T, upstream string) (addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var accepting sync.WaitGroup
	accepting.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go r.serve(client, upstream) // ends with its client
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		accepting.Wait()
	})
	return listener.Addr().String()
}

func (r *relay) serve(client net.Conn, upstream string) {
	defer client.Close()
	from := pgproto3.NewBackend(client, client)
	first, _ := from.ReceiveStartupMessage()
	startup, ok := first.(*pgproto3.StartupMessage)
	if !ok {
		return
	}
	if r.down.Load() {
		from.Send(&pgproto3.ErrorResponse{Severity: "ERROR", Code: "XX000", Message: "cannot reach the compute node"})
		_ = from.Flush()
		return
	}
	server, err := net.Dial("tcp", upstream)
	if err != nil {
		return
	}
	defer server.Close()
	maps.DeleteFunc(startup.Parameters, func(name, _ string) bool {
		return r.DropsSettings && !slices.Contains([]string{"user", "database", "application_name", "replication", "options"}, name)
	})
	clientLeft := make(chan struct{})
	defer close(clientLeft)
	go r.answer(client, server, clientLeft)
	for to := pgproto3.NewFrontend(server, server); err == nil; first, err = from.Receive() {
		if q, ok := first.(*pgproto3.Query); ok {
			if refusal := r.starts.replacing([]byte(q.String)); refusal != nil {
				from.Send(refusal)
				from.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
				_ = from.Flush()
				continue
			}
			q.String = r.rewrite(q.String)
		}
		to.Send(first)
		_ = to.Flush() // answer closes the client if the server is gone
	}
}

func (r *relay) rewrite(query string) string {
	switch {
	case r.Refuses != "" && strings.Contains(query, r.Refuses):
		return "DO $$ BEGIN RAISE 'the provider refuses this' USING ERRCODE = '" + r.RefusesWith + "'; END $$"
	case r.Ignores != "" && strings.Contains(query, r.Ignores):
		return query + "; ROLLBACK"
	}
	return query
}

// answer passes on what the server says.
func (r *relay) answer(client, server net.Conn, clientLeft <-chan struct{}) {
	defer client.Close()
	from, to := pgproto3.NewFrontend(server, server), pgproto3.NewBackend(client, client)
	for failed := false; ; { // after a failed row, the rest of the result is dropped
		m, err := from.Receive()
		if err != nil {
			return
		}
		var refusal *pgproto3.ErrorResponse
		switch m := m.(type) {
		case *pgproto3.BackendKeyData:
			if r.InventsPID {
				m.ProcessID = 1<<30 + rand.Uint32N(1<<30)
			}
		case *pgproto3.CopyData:
			if refusal := r.rows.replacing(m.Data); refusal != nil {
				failStream(client, server, refusal)
				<-clientLeft
				return
			}
		case *pgproto3.DataRow:
			if !failed {
				refusal = r.rows.replacing(bytes.Join(m.Values, nil))
			}
		case *pgproto3.ReadyForQuery:
			failed = false
		}
		switch {
		case refusal != nil:
			failed = true
			to.Send(refusal)
		case !failed:
			to.Send(m)
		}
		if to.Flush() != nil {
			return
		}
	}
}

// failStream ends a stream as an ERROR of the walsender does: the slot is free, and the client's connection stays open.
func failStream(client, server net.Conn, refusal *pgproto3.ErrorResponse) {
	to := pgproto3.NewBackend(client, client)
	to.Send(refusal)
	to.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	_ = to.Flush()
	_ = server.(*net.TCPConn).CloseWrite()
	_, _ = io.Copy(io.Discard, server)
}
