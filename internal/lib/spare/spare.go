// Package spare keeps connections to Postgres between the runs of a task, so that the server need not start a process for each.
package spare

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	most    = 4
	timeout = 5 * time.Second // for each of the pool's own statements
	// resetKey names, in the custom data of a connection, the SQL that makes its session like a new one.
	resetKey = "spare.reset"
)

// hasRoom is an SQL condition: other clients will not miss the connection.
const hasRoom = `(select sum(numbackends) from pg_catalog.pg_stat_database) < current_setting('max_connections')::int / 2
	and (select rolconnlimit < 0 from pg_catalog.pg_roles where rolname = session_user)
	and (select datconnlimit < 0 from pg_catalog.pg_database where datname = current_database())`

// settingsSQL returns calls that give a session its present settings again, each with a comma before it.
const settingsSQL = `select coalesce(string_agg(format(', set_config(%L, %L, false)', name, setting), ''), '') from pg_catalog.pg_settings where source = 'session'`

// Pool has idle connections of one role to one database. It is safe for concurrent use. A nil *Pool keeps none.
type Pool struct {
	Pooled bool // connections may pass a pooler, so their sessions have no state

	mu   sync.Mutex
	idle []*pgx.Conn
}

// Take returns an idle connection that still answers, or else one from connect.
func (p *Pool) Take(ctx context.Context, connect func() (*pgx.Conn, error)) (*pgx.Conn, error) {
	if p == nil {
		return connect()
	}
	if conn := p.pop(); conn != nil {
		if answers(ctx, conn) {
			return conn, nil
		}
		Disconnect(ctx, conn)
		p.Clear(ctx) // the others took the same way
	}
	conn, err := connect()
	if err != nil {
		return nil, err
	}
	reset := "select " + hasRoom
	if !p.Pooled {
		var settings string
		if err := conn.QueryRow(ctx, settingsSQL).Scan(&settings); err != nil {
			return conn, nil //nolint:nilerr // Put will close it, and the caller's own statement reports a cause that lasts
		}
		reset = "reset all; " + reset + ", pg_advisory_unlock_all()" + settings
	}
	conn.PgConn().CustomData()[resetKey] = reset
	return conn, nil
}

// Put takes back a connection from Take. It closes that unless it can be used again and the server has room for it.
func (p *Pool) Put(ctx context.Context, conn *pgx.Conn) {
	if p == nil || !reset(ctx, conn) || !p.push(conn) {
		Disconnect(ctx, conn)
	}
}

// Clear closes the idle connections.
func (p *Pool) Clear(ctx context.Context) {
	for conn := p.pop(); conn != nil; conn = p.pop() {
		Disconnect(ctx, conn)
	}
}

func (p *Pool) pop() *pgx.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return nil
	}
	last := len(p.idle) - 1
	conn := p.idle[last]
	p.idle = p.idle[:last]
	return conn
}

func (p *Pool) push(conn *pgx.Conn) (kept bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == most {
		return false
	}
	p.idle = append(p.idle, conn)
	return true
}

func answers(ctx context.Context, conn *pgx.Conn) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return conn.Ping(ctx) == nil
}

// reset removes the settings and locks that a task has left in a session, and reports whether to keep it.
func reset(ctx context.Context, conn *pgx.Conn) (keep bool) {
	sql, ok := conn.PgConn().CustomData()[resetKey].(string)
	inTransaction := conn.PgConn().TxStatus() != 'I'
	if !ok || inTransaction {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	return err == nil && string(results[len(results)-1].Rows[0][0]) == "t"
}

// Disconnect closes a connection, also after ctx has ended. It waits at most a second for the server.
func Disconnect(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = conn.Close(ctx) // Postgres rolls back what is not committed
}
