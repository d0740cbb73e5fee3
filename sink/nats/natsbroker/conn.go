package natsbroker

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/sink"
)

const (
	connectTimeout = 5 * time.Second // for each server
	// A server that has not answered for about silence is given up.
	pingEvery, silence = 5 * time.Second, 15 * time.Second
)

var errClosed = errors.New("the connection to NATS was closed")

// Conn is one connection. It never reconnects: after a break a new session reads the secrets again, and finds out what the server has lost.
// It is safe for concurrent use.
type Conn struct {
	nc       *nats.Conn
	socket   *socket
	alive    context.Context // its cause says why the connection is of no more use
	end      context.CancelCauseFunc
	replicas int
	domain   string // of JetStream; "" for that of the connected server

	roundTrip time.Duration // to the connected server
}

// Connect connects to one of the servers, with freshly read secrets. ctx bounds only that.
func (b Broker) Connect(ctx context.Context) (*Conn, error) {
	login, err := b.Load()
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	return broker.ConnectAny(ctx, login.Servers, func(ctx context.Context, server string) (*Conn, error) {
		return b.connectTo(ctx, login, server)
	}, (*Conn).Close)
}

// asksForTLS reports whether the scheme of a URL does. That applies to all servers of the list.
func asksForTLS(url string) bool {
	scheme, _, _ := strings.Cut(strings.ToLower(url), "://")
	return scheme == "tls" || scheme == "wss"
}

func (b Broker) connectTo(ctx context.Context, login config.NATSLogin, server string) (_ *Conn, err error) {
	o := nats.GetDefaultOptions()
	if o.TLSConfig, err = b.LoadTLS(); err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	c := &Conn{socket: &socket{ctx: ctx, dial: b.Dial}, replicas: b.Replicas, domain: b.Domain}
	c.alive, c.end = context.WithCancelCause(context.WithoutCancel(ctx))
	o.Servers = []string{server}
	o.Secure = o.TLSConfig != nil || slices.ContainsFunc(login.Servers, asksForTLS)
	o.Name = "walferry " + b.Database
	o.TLSHandshakeFirst, o.InboxPrefix = b.TLSHandshakeFirst, b.InboxPrefix
	o.CustomDialer, o.SkipHostLookup, o.AllowReconnect = c.socket, true, false
	o.Timeout, o.PingInterval, o.MaxPingsOut, o.FlusherTimeout = connectTimeout, pingEvery, int(silence/pingEvery), silence
	o.AsyncErrorCB = func(_ *nats.Conn, _ *nats.Subscription, err error) { c.broken(err) }
	o.ClosedCB = func(nc *nats.Conn) { c.broken(cmp.Or(nc.LastError(), nats.ErrConnectionClosed)) }
	logIn(&o, login)
	stop := context.AfterFunc(ctx, c.socket.close)
	c.nc, err = o.Connect()
	if err == nil {
		c.roundTrip, err = c.nc.RTT() // the server tells the account's max_payload only after the login
	}
	if !stop() {
		err = context.Cause(ctx)
	} else if errors.Is(err, nats.ErrNoServers) {
		err = explain(cmp.Or(c.socket.failure, err))
	} else {
		err = b.explainGreeting(err)
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("connect to NATS at %s: %w", server, err)
	}
	return c, nil
}

// explainGreeting is explain for a server that has accepted the connection. The two may disagree on who speaks first, or in which protocol.
func (b Broker) explainGreeting(err error) error {
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	failed, _ := errors.AsType[*net.OpError](err)
	silent := errors.Is(err, io.EOF) || failed != nil && failed.Op == "read" && failed.Timeout()
	switch {
	case notTLS && b.TLSHandshakeFirst:
		return broker.NewError(sink.Fatal, "leave out sink.nats.tls_handshake_first, or set handshake_first in the server", err)
	case silent && !b.TLSHandshakeFirst:
		return broker.NewError(sink.Retry, "check that nats-server runs, and that sink.nats.url leads to it. "+
			"A server with handshake_first needs sink.nats.tls_handshake_first, and a WebSocket port needs ws:// or wss://", err)
	}
	return explain(err)
}

func logIn(o *nats.Options, login config.NATSLogin) {
	o.User, o.Password, o.Token = login.Username, login.Password.Reveal(), login.Token.Reveal()
	if login.Key == nil {
		return
	}
	o.SignatureCB = login.Key.Sign
	if login.JWT != "" {
		o.UserJWT = func() (string, error) { return login.JWT.Reveal(), nil }
	} else {
		o.Nkey, _ = login.Key.PublicKey() // every seed has one
	}
}

func (c *Conn) broken(err error) {
	c.end(explain(fmt.Errorf("the connection to NATS: %w", broker.Disconnected(err))))
}

// Close ends the connection without waiting. Requests in progress fail.
func (c *Conn) Close() {
	c.end(explain(errClosed))
	c.socket.close() // first, because the client flushes, and holds its lock while a write blocks
	c.nc.Close()
}

// MaxPayload returns how many bytes the headers and the body of a message may have together.
func (c *Conn) MaxPayload() int { return int(c.nc.MaxPayload()) }

// Version returns the version of the server.
func (c *Conn) Version() string { return c.nc.ConnectedServerVersion() }

// JetStreamVersion is Version for the servers that keep the streams. Those of another domain tell only the level of their API, so the result
// is then 2.10 for all before 2.11, and 2.11 for all others.
func (c *Conn) JetStreamVersion(ctx context.Context) (string, error) {
	if c.domain == "" {
		return c.Version(), nil
	}
	info, err := c.accountInfo(ctx)
	if err != nil || info.API.Level == 0 {
		return "2.10", err
	}
	return "2.11", nil
}

// socket is the client's dialer. It keeps the last connection, to close it under the client.
type socket struct {
	ctx     context.Context // of Connect
	dial    func(ctx context.Context, network, addr string) (net.Conn, error)
	failure error // the client hides a refused connection

	mu   sync.Mutex
	conn net.Conn
}

// Dial implements nats.CustomDialer.
func (s *socket) Dial(network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, connectTimeout)
	defer cancel()
	dial := s.dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	conn, err := dial(ctx, network, addr)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn, s.failure = conn, err
	return conn, err
}

func (s *socket) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil {
		_ = s.conn.Close() // the client closes it once more
	}
}
