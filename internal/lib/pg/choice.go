package pg

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Choice is the server of one entry in one process. It is safe for concurrent use.
//
// It also knows the entry's open connections. A proxy may leave them with an old primary,
// so they are closed when the entry changes to another server.
type Choice struct {
	mu       sync.Mutex
	server   Answer   // zero until one is known
	latest   Timeline // the highest of all its servers in the present cluster
	decision *decision
	// hasRival says that a look has found another primary beside the server, and none has found it alone since.
	hasRival bool
	missed   time.Time // since when only such a rival answers, or zero
	open     map[*pgconn.PgConn]net.Conn
	// standbys has the Name of each host whose last answer was not that of a primary.
	standbys map[string]bool
}

// decision is one call of a Decider.
type decision struct {
	hosts  string // their listKey
	made   chan struct{}
	chosen Answer
	err    error
}

func (d *decision) isMade() bool {
	if d == nil {
		return false
	}
	select {
	case <-d.made:
		return true
	default:
		return false
	}
}

// Decider returns the host that an entry uses. last is its server so far, or zero.
// The zero Answer leaves the choice to pgx, which then also reports why no host can be used.
type Decider func(ctx context.Context, last Answer) (Answer, error)

// choiceKey identifies a Choice in its process.
type choiceKey struct{ entry, dsn string }

// Config returns cfg with only the chosen host. If cfg has several, the first call waits for decide, and so does the first after Doubt.
func (c *Choice) Config(ctx context.Context, cfg *pgx.ConnConfig, decide Decider) (*pgx.ConnConfig, error) {
	if !HasSeveral(cfg) {
		return c.tracked(cfg), nil
	}
	d := c.decide(ctx, cfg, decide)
	select {
	case <-d.made:
	case <-ctx.Done():
		return nil, fmt.Errorf("connect to Postgres: wait for the hosts %s: %w", listKey(cfg), ctx.Err())
	}
	if d.err != nil {
		return nil, d.err
	}
	return c.tracked(only(cfg, d.chosen.Host)), nil
}

// decide begins a decision unless there is one. It outlasts its caller, who may have less time than a silent host takes.
func (c *Choice) decide(ctx context.Context, cfg *pgx.ConnConfig, decide Decider) *decision {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.decision != nil && c.decision.hosts == listKey(cfg) {
		return c.decision
	}
	if !slices.Contains(hosts(cfg), c.server.Host) { // a person has chosen
		c.hasRival = false
	}
	d := &decision{hosts: listKey(cfg), made: make(chan struct{})}
	c.decision = d
	last := c.server
	go func() {
		defer close(d.made)
		necessary := context.WithValue(context.WithoutCancel(ctx), optionalKey{}, false) // others wait for it too
		d.chosen, d.err = decide(necessary, last)
		if c.awaitsReturn(last, d.chosen) {
			d.chosen = Answer{}
			d.err = fmt.Errorf("%w: %s does not answer as the primary", ErrAwaitsReturn, last.Name())
		}
		if d.chosen.Primary {
			c.settle(d.chosen)
		}
	}()
	return d
}

// returnWithin is how long an entry waits for its server before it changes to a rival.
const returnWithin = time.Minute

// ErrAwaitsReturn says that an entry does not change to the only primary yet. That may be a drill, while its own server restarts.
var ErrAwaitsReturn = errors.New("the DSN has reached two primaries, so walferry waits a minute before it changes to the newer one")

// awaitsReturn reports whether it is too early to change from last to chosen.
func (c *Choice) awaitsReturn(last, chosen Answer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasRival || !last.Timeline.Before(chosen.Timeline) {
		return false
	}
	if c.missed.IsZero() {
		c.missed = time.Now()
	}
	return time.Since(c.missed) < returnWithin
}

// AnyHost returns cfg with all its hosts, beginning with the chosen one.
func (c *Choice) AnyHost(cfg *pgx.ConnConfig) *pgx.ConnConfig {
	return c.tracked(withFirst(cfg, c.Server().Host))
}

// Server returns the entry's server, or the zero Answer.
func (c *Choice) Server() Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server
}

// Latest returns the highest timeline that a server of the entry has had in this process.
func (c *Choice) Latest() Timeline {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest
}

// Doubt makes the next call of Config decide again, unless a decision is being made now.
func (c *Choice) Doubt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.decision.isMade() {
		c.decision = nil
	}
}

// Chosen returns the answer for which the present decision is, or the zero Answer.
func (c *Choice) Chosen() Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.decision.isMade() {
		return Answer{}
	}
	return c.decision.chosen
}

// Spare keeps conn open if the entry changes its server, until Reached is called for it.
func (c *Choice) Spare(conn *pgconn.PgConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.open, conn)
}

// Reached makes the server of conn the decision. If the entry had another, all other connections are closed.
func (c *Choice) Reached(conn *pgconn.PgConn, timeline Timeline) {
	server := Answer{Host: HostOf(conn), Primary: true, Timeline: timeline}
	c.Spare(conn)
	c.settle(server)
	c.track(conn)

	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.standbys, server.Host)
	if earlier := c.decision; earlier.isMade() { // its callers may still read it
		c.decision = &decision{hosts: earlier.hosts, made: earlier.made, chosen: server}
	}
}

func (c *Choice) settle(server Answer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.server.Primary && c.server.Timeline != server.Timeline {
		c.closeAll()
		c.hasRival = false
	}
	c.server = server
	c.missed = time.Time{}
	if !server.Timeline.Before(c.latest) {
		c.latest = server.Timeline
	}
}

// Recall remembers which hosts are standby servers. It returns found, in which a full host
// that was last seen as a standby server has that answer again.
func (c *Choice) Recall(found Answers) (recalled Answers) {
	for _, a := range found {
		recalled = append(recalled, c.recall(a))
	}
	for _, a := range recalled { // Ask does not tell the addresses of a host apart
		mayBePrimary := func(b Answer) bool { return b.Host == a.Host && (b.Primary || b.IsBusy()) }
		if a.Err == nil && !slices.ContainsFunc(recalled, mayBePrimary) {
			c.recall(Answer{Host: a.Host})
		}
	}
	return recalled
}

func (c *Choice) recall(a Answer) Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.standbys == nil {
		c.standbys = map[string]bool{}
	}
	switch {
	case a.Primary:
		delete(c.standbys, a.Name())
		delete(c.standbys, a.Host)
	case a.Err == nil:
		c.standbys[a.Name()] = true
	case a.IsBusy() && c.standbys[a.Name()]:
		a.Err, a.full = nil, a.Err
	}
	return a
}

// See notes the result of a look. An entry without a server, such as one that is paused from its start, takes the only primary.
func (c *Choice) See(found Answers) {
	c.mu.Lock()
	defer c.mu.Unlock()
	primaries := found.Primaries()
	if !c.server.Primary && len(primaries) == 1 {
		c.server = primaries[0]
	}
	if slices.ContainsFunc(primaries, func(a Answer) bool { return a.Timeline == c.server.Timeline }) {
		c.hasRival = found.TwoPrimaries() != nil
	}
}

// Leave closes all connections, and forgets the server. It does nothing if the entry has left that timeline already.
func (c *Choice) Leave(timeline Timeline) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.server.Timeline != timeline {
		return
	}
	c.closeAll()
	c.server = Answer{}
	c.hasRival = false
	c.decision = nil
}

func (c *Choice) closeAll() {
	for _, socket := range c.open {
		_ = socket.Close() // its user gets the error of a lost connection
	}
	clear(c.open)
}

func (c *Choice) tracked(cfg *pgx.ConnConfig) *pgx.ConnConfig {
	cfg.AfterConnect = func(_ context.Context, conn *pgconn.PgConn) error {
		c.track(conn)
		return nil
	}
	return cfg
}

func (c *Choice) track(conn *pgconn.PgConn) {
	socket := conn.Conn()
	if encrypted, ok := socket.(*tls.Conn); ok {
		socket = encrypted.NetConn() // closing the other would wait for a write
	}
	c.ForgetClosed()

	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[conn] = socket
}

// ForgetClosed releases the connections that have ended, with their buffers. Each new connection of
// the entry does that too.
func (c *Choice) ForgetClosed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		select {
		case <-conn.CleanupDone():
			delete(c.open, conn)
		default:
		}
	}
}

// Ask begins to ask all hosts. The answers are in the order of the DSN, except that the host first leads, if the DSN has it.
// They have passed Recall.
func (c *Choice) Ask(ctx context.Context, t Target, first string) *Inquiry {
	all := hosts(withFirst(t.ConnConfig, first))
	q := &Inquiry{answers: make(Answers, len(all))}
	for i, host := range all {
		arrived := make(chan struct{})
		q.arrived = append(q.arrived, arrived)
		go func() {
			defer close(arrived)
			q.answers[i] = c.recall(t.client.ask(ctx, only(t.ConnConfig, host)))
		}()
	}
	return q
}
