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
	"sync"

	"github.com/jackc/pgx/v5"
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
	// Check is a Command that runs beside those of other entries, so its idle connections are its own.
	// A server that is full for one entry then neither waits for the others, nor disturbs them.
	Check
)

// Client opens the connections of one entry for one kind of work.
type Client struct {
	Process *Process
	Entry   string // its name
	Use     Use
}

// To returns the Target for a configuration.
func (c Client) To(cfg *pgx.ConnConfig) Target { return Target{cfg, c} }

// CloseIdle closes the idle connections that c may use, and reports whether there were any.
func (c Client) CloseIdle() bool {
	return c.Process.idle.close(func(kind idleKind) bool { return kind.owner == c.idleOwner() })
}

// idleOwner returns the entry of a Check. All other work shares its idle connections.
func (c Client) idleOwner() string {
	if c.Use == Check {
		return c.Entry
	}
	return ""
}
