package connection

import (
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

	down atomic.Bool // clients get Neon's error for a server that it cannot reach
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
	go r.answer(client, server)
	for to := pgproto3.NewFrontend(server, server); err == nil; first, err = from.Receive() {
		if q, ok := first.(*pgproto3.Query); ok {
			q.String = r.rewrite(q.String)
		}
		if to.Send(first); to.Flush() != nil {
			return
		}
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
func (r *relay) answer(client, server net.Conn) {
	defer client.Close()
	from, to := pgproto3.NewFrontend(server, server), pgproto3.NewBackend(client, client)
	for ready := false; !ready; {
		m, err := from.Receive()
		if err != nil {
			return
		}
		if key, ok := m.(*pgproto3.BackendKeyData); ok && r.InventsPID {
			key.ProcessID = 1<<30 + rand.Uint32N(1<<30)
		}
		_, ready = m.(*pgproto3.ReadyForQuery)
		if to.Send(m); to.Flush() != nil {
			return
		}
	}
	_, _ = io.Copy(client, server) // nothing is buffered: the server says no more until it is asked
}
