// Package pg opens all connections to Postgres.
//
// An entry has a [Server], which keeps all its connections with one host. A [Target] is that host with a login, and connects in one of
// these ways:
//
//   - [Target.Connect] with [Session]: a session of its own, with a fixed search path and no timeouts. It refuses a pooler.
//   - [Target.Connect] with [Pooled] or [PooledAsAdmin]: a connection that may pass a pooler in transaction mode.
//   - [Target.ConnectToRead]: a Session that prints values as the replication stream does.
//   - [Target.ConnectWalsender]: a replication connection.
//
// A [Process] has what these share: the chosen and the preferred hosts, and the idle and the optional connections.
// [Target.Look] and [Choice.Ask] find out where each host of a DSN leads.
package pg

import (
	"cmp"
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/match"
)

// Process is what all connections of a process share. It is safe for concurrent use, and outlives a reload.
type Process struct {
	idle idleSet

	mu        sync.Mutex
	preferred map[string]preference // by listKey
	rooms     map[string]*room      // by listKey
	choices   map[choiceKey]*Choice
}

// NewProcess returns a Process without connections.
func NewProcess() *Process {
	return &Process{
		idle:      idleSet{conns: map[idleKind]*idleConn{}},
		preferred: map[string]preference{},
		rooms:     map[string]*room{},
		choices:   map[choiceKey]*Choice{},
	}
}

// Close closes the idle connections, and keeps no further ones.
func (p *Process) Close() {
	p.idle.end()
	p.idle.close(func(idleKind) bool { return true })
}

// Use says for what kind of work connections are opened.
type Use int

const (
	// Loop is work that connects again at any time, such as a bridge. Each of its connections must find the present primary.
	Loop Use = iota
	// Task cannot replace a connection that has its lock or its snapshot, so its connections are kept alive.
	Task
	// Command is a Task that ends soon. It also uses idle connections again.
	Command
)

// Client opens the connections of one entry for one kind of work.
type Client struct {
	Process *Process
	Entry   string // its name
	Use     Use
	// IdleOwner is equal for the clients that share idle connections. Work that runs beside that of other
	// entries has its own, so that a server which is full for one neither waits for the others, nor disturbs them.
	IdleOwner string
}

// To returns the Target for a configuration.
func (c Client) To(cfg *pgx.ConnConfig) Target { return Target{cfg, c} }

// CloseIdle closes the idle connections that c may use, and reports whether there were any.
func (c Client) CloseIdle() bool {
	return c.Process.idle.close(func(kind idleKind) bool { return kind.owner == c.IdleOwner })
}

// choiceOf returns the Choice of the entry with that name and those hosts.
// If cfg is from a file, the hosts may change while the entry runs, so the path counts in their place.
func (p *Process) choiceOf(entry, dsnFile string, cfg *pgx.ConnConfig) *Choice {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := choiceKey{entry, cmp.Or(dsnFile, listKey(cfg))}
	if p.choices[key] == nil {
		p.choices[key] = &Choice{open: map[*pgconn.PgConn]net.Conn{}}
	}
	return p.choices[key]
}

func (p *Process) dialOnce(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	if !HasSeveral(cfg) || cfg.ConnectTimeout == 0 {
		return pgx.ConnectConfig(ctx, cfg)
	}
	ordered := p.ordered(cfg)
	began := time.Now()
	attempt, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		if host := laterHost(attempt, ordered); host != "" {
			p.prefer(ordered, host)
			cancel(errLaterHost)
		}
	}()
	conn, err := pgx.ConnectConfig(attempt, ordered)
	if err != nil && errors.Is(context.Cause(attempt), errLaterHost) {
		return pgx.ConnectConfig(ctx, p.ordered(cfg))
	}
	if err == nil && time.Since(began) >= cfg.ConnectTimeout {
		p.prefer(cfg, HostOf(conn.PgConn()))
	}
	return conn, err
}

func (p *Process) prefer(cfg *pgx.ConnConfig, host string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.preferred[listKey(cfg)] = preference{host, time.Now().Add(preferFor)}
}

// ordered returns a copy of cfg that begins with the preferred host, if there is one.
func (p *Process) ordered(cfg *pgx.ConnConfig) *pgx.ConnConfig {
	p.mu.Lock()
	defer p.mu.Unlock()
	if first := p.preferred[listKey(cfg)]; time.Now().Before(first.until) {
		return withFirst(cfg, first.host)
	}
	return cfg.Copy()
}

// roomOf returns the room of the hosts of cfg. Unless create is true, that is nil if they never had an optional connection.
func (p *Process) roomOf(cfg *pgx.ConnConfig, create bool) *room {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := listKey(cfg)
	if create && p.rooms[key] == nil {
		p.rooms[key] = &room{optional: map[context.Context]context.CancelFunc{}}
	}
	return p.rooms[key]
}

// ask connects to the only host of cfg, and identifies its server.
func (c Client) ask(ctx context.Context, cfg *pgx.ConnConfig) Answer {
	ctx, cancel := context.WithTimeout(ctx, cfg.ConnectTimeout+askTimeout)
	defer cancel()
	a := Answer{Host: hosts(cfg)[0]}
	validate := cfg.ValidateConnect
	cfg = cfg.Copy()
	cfg.ValidateConnect = nil // pgx would try a rejected server again without TLS
	cfg.RuntimeParams["application_name"] = cmp.Or(cfg.RuntimeParams["application_name"], "walferry")
	conn, err := makingRoom(ctx, c, cfg, func() (*pgconn.PgConn, error) { return pgconn.ConnectConfig(ctx, &cfg.Config) })
	if err != nil {
		a.Err = err
		return a
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	if validate != nil {
		err = validate(ctx, conn)
	}
	if err == nil {
		err = a.identify(ctx, conn)
	}
	if isRejected := match.Is(pgconn.ErrStandbyConnection, pgconn.ErrReadOnlyConnection)(err); !isRejected {
		a.Err = err
	}
	return a
}

// dial is pgx.ConnectConfig.
func (c Client) dial(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	return makingRoom(ctx, c, cfg, func() (*pgx.Conn, error) { return c.Process.dialOnce(ctx, cfg) })
}
