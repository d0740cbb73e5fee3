package kafkabroker

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/config"
)

// AdvertisedError reports a failure to connect to an advertised broker address that is not a seed and has never been reached.
type AdvertisedError struct {
	Addr string
	Err  error
}

func (e *AdvertisedError) Error() string {
	return fmt.Sprintf("the brokers answer, but advertise %s, which this host cannot reach: see advertised.listeners (%v)", e.Addr, e.Err)
}

func (e *AdvertisedError) Unwrap() error { return e.Err }

// brokerDialer connects to brokers. All Kafka clients of a bridge share one, so that it remembers which addresses were reachable.
type brokerDialer struct {
	seeds []string // the addresses in kafka.brokers
	dial  func(ctx context.Context, network, addr string) (net.Conn, error)
	// unreachable, if not nil, is called after dialAttempts failures to connect to an advertised address that is not a seed.
	unreachable func(error)

	mu       sync.Mutex
	attempts map[string]int // failed connection attempts by address; -1 once the address has been reached
}

const (
	dialTimeout  = 10 * time.Second
	dialAttempts = 3 // more than one, because a broker that has just gone down is still advertised briefly
)

func newBrokerDialer(o Options) *brokerDialer {
	d := &brokerDialer{seeds: o.Kafka.Brokers, dial: o.Dial, attempts: map[string]int{}}
	if d.dial == nil {
		d.dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	return d
}

// dialer returns the dial function for a Kafka client. load returns the TLS settings, or nil if TLS is off. It is called for each connection, because
// the client may outlive its certificates.
func (d *brokerDialer) dialer(load func() (*tls.Config, error)) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := load()
		if err != nil {
			return nil, &config.SecretsError{Err: err}
		}
		conn, err := d.dial(ctx, network, addr)
		if err = d.note(ctx, addr, err); err != nil {
			return nil, err
		}
		conn = &renewingConn{Conn: conn}
		if c == nil {
			return conn, nil
		}
		if c.ServerName == "" {
			c.ServerName, _, _ = net.SplitHostPort(addr)
		}
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		secured := tls.Client(conn, c)
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			return nil, err //nolint:wrapcheck // kgo and our table of errors know it
		}
		return secured, nil
	}
}

// note records the result of a connection attempt. If addr has never been reached, it wraps err to say whether addr is a seed or was advertised.
func (d *brokerDialer) note(ctx context.Context, addr string, err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case err == nil:
		d.attempts[addr] = -1
		return nil
	case ctx.Err() != nil, d.attempts[addr] < 0:
		return err
	case slices.Contains(d.seeds, addr):
		return fmt.Errorf("%s, as named in kafka.brokers: %w", addr, err)
	}
	d.attempts[addr]++
	err = &AdvertisedError{addr, err}
	if d.attempts[addr] == dialAttempts && d.unreachable != nil {
		d.unreachable(err)
	}
	return err
}
