// Package seeds keeps a Kafka client from waiting for a silent address while one of its seeds answers.
//
// kgo sends many requests to any broker or seed. It passes over one that refuses connections, but waits 20 seconds for one that drops packets or
// never answers. A Dialer turns that silence into a refusal. The client keeps all its seeds, and a healthy cluster gets no extra connection.
//
// The modules walferry and consume cannot import each other, so each has dialer.go and probes.go. A test keeps the copies equal.
package seeds

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
)

// ErrSilent is in the error of a connection that a Dialer has given up.
var ErrSilent = errors.New("does not answer, although another broker does")

// DialFunc opens a connection, with TLS if the brokers need it.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Dialer connects to the brokers of one cluster.
type Dialer struct {
	Seeds  []string
	Dial   DialFunc
	Probes *Probes
	GaveUp func() // if not nil, it is called before each ErrSilent
}

// DialContext is Dial, but it or the first Read fails if addr turns out to be silent.
func (d Dialer) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	others := d.seedsBesides(addr)
	if len(others) == 0 {
		return d.Dial(ctx, network, addr)
	}
	if d.Probes.isSilent(addr, others) {
		return nil, d.giveUp(network, addr)
	}
	waiting, endWait := context.WithCancelCause(context.WithoutCancel(ctx))
	go func() {
		if d.Probes.awaitSilence(waiting, d.Dial, addr, others) {
			endWait(d.giveUp(network, addr))
		}
	}()

	dialing, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(waiting, cancel)()
	conn, err := d.Dial(dialing, network, addr)
	if err != nil {
		endWait(err)
		return nil, context.Cause(waiting)
	}
	keep := context.AfterFunc(waiting, func() { _ = conn.Close() })
	return &watchedConn{Conn: conn, waiting: waiting, endWait: endWait, keep: keep}, nil
}

// seedsBesides returns the other seeds, in the form in which kgo dials them.
func (d Dialer) seedsBesides(addr string) (others []string) {
	for _, seed := range d.Seeds {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			seed = net.JoinHostPort(strings.Trim(seed, "[]"), "9092")
		}
		if seed != addr {
			others = append(others, seed)
		}
	}
	return others
}

// giveUp returns an error of dialing that is no timeout. After that kind, kgo tries another broker, or looks up the leader or coordinator again.
func (d Dialer) giveUp(network, addr string) error {
	if d.GaveUp != nil {
		d.GaveUp()
	}
	err := fmt.Errorf("%s %w", addr, ErrSilent)
	if isSeed := len(d.seedsBesides(addr)) < len(d.Seeds); !isSeed {
		err = fmt.Errorf("%w (if it is running, see advertised.listeners)", err)
	}
	return &net.OpError{Op: "dial", Net: network, Err: err}
}

// watchedConn can be given up until its first Read returns. kgo sends only ApiVersions before that.
type watchedConn struct {
	net.Conn
	waiting context.Context // its end closes the connection, unless keep was called
	endWait context.CancelCauseFunc
	keep    func() bool
}

func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.endWatch()
	if err != nil && errors.Is(context.Cause(c.waiting), ErrSilent) {
		err = context.Cause(c.waiting)
	}
	return n, err
}

func (c *watchedConn) Close() error {
	c.endWatch()
	return c.Conn.Close()
}

func (c *watchedConn) endWatch() {
	if c.keep() {
		c.endWait(nil)
	}
}
