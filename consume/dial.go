package consume

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/seeds"
)

// A broker that accepts no connection, and refuses none, delays the client by a
// whole dial timeout. A seeds.Dialer passes over such a broker sooner. It needs
// a function that opens one connection, and that function must do what the
// user's options say about TLS and about their own dialer.
//
// kgo makes that hard in two ways: its options are opaque values, and it
// refuses a dialer beside its options for TLS. So this file takes three steps:
//
//  1. It finds the user's options that say how to connect. They are those that
//     kgo refuses beside a dialer, or beside TLS.
//  2. It overrides them in the real client, with our dialer.
//  3. It gives them to a second client, which never connects, and takes the
//     dial function that kgo has made of them.

// withDialer returns opts for a client that passes over silent brokers, until
// ctx ends.
func withDialer(ctx context.Context, opts []kgo.Opt) []kgo.Opt {
	if !accepts(opts...) {
		return opts // kgo.NewClient reports the mistake
	}
	d := &dialer{}
	ourDialer := kgo.Dialer(d.dial)
	if !separatesDialerAndTLS(ourDialer) {
		// A service may use a version of kgo with other rules. Step 1 could
		// then miss its TLS, so its options stay as they are.
		return opts
	}
	d.Probes = seeds.NewProbes(ctx)
	d.userOpts = connectionOpts(opts, ourDialer)

	// Our hook runs before the user's, and our options override theirs.
	before := []kgo.Opt{kgo.WithHooks(d)}
	after := []kgo.Opt{kgo.DialTLSConfig(nil), ourDialer}
	return slices.Concat(before, opts, after)
}

// accepts reports whether kgo would create a client with these options.
func accepts(opts ...kgo.Opt) bool { return kgo.ValidateOpts(opts...) == nil }

// separatesDialerAndTLS reports whether kgo accepts a dialer and TLS each by
// itself, and refuses them together, in either order.
func separatesDialerAndTLS(aDialer kgo.Opt) bool {
	tls := kgo.DialTLS()
	acceptsEach := accepts(aDialer) && accepts(tls)
	refusesBoth := !accepts(tls, aDialer) && !accepts(aDialer, tls)
	return acceptsEach && refusesBoth
}

// connectionOpts returns those of opts that set TLS or a dialer.
func connectionOpts(opts []kgo.Opt, aDialer kgo.Opt) (found []kgo.Opt) {
	for _, opt := range opts {
		if !accepts(opt) {
			continue // it needs another option, so a refusal would tell nothing
		}
		setsTLS := !accepts(opt, aDialer)
		setsDialer := !accepts(opt, kgo.DialTLS())
		if setsTLS || setsDialer {
			found = append(found, opt)
		}
	}
	return found
}

// dialer is a seeds.Dialer that connects as the user's options say.
type dialer struct {
	seeds.Dialer
	// userOpts are the user's options that set TLS or a dialer.
	userOpts []kgo.Opt
	// err says why no dial function could be made of userOpts. Each attempt to
	// connect then fails with it.
	err error
}

// OnNewClient implements kgo.HookNewClient. kgo calls it before the client
// connects, and only then are its seeds and its timeout known.
func (d *dialer) OnNewClient(client *kgo.Client) {
	d.Seeds, _ = client.OptValue(kgo.SeedBrokers).([]string)
	timeout, _ := client.OptValue(kgo.DialTimeout).(time.Duration)
	d.Dial, d.err = dialFuncOf(d.userOpts, d.Seeds, timeout)
}

// dialFuncOf returns the function with which kgo would open a connection. It
// asks a client that has no hooks, no group and no metrics, and so does
// nothing.
func dialFuncOf(userOpts []kgo.Opt, brokers []string, timeout time.Duration) (seeds.DialFunc, error) {
	rest := []kgo.Opt{
		kgo.SeedBrokers(brokers...),
		kgo.DialTimeout(timeout),
		kgo.DisableClientMetrics(),
	}
	idle, err := kgo.NewClient(slices.Concat(userOpts, rest)...)
	if err != nil {
		return nil, err
	}
	defer idle.Close()
	dial, _ := idle.OptValue(kgo.Dialer).(seeds.DialFunc)
	return dial, nil
}

func (d *dialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if d.err != nil {
		return nil, d.err
	}
	return d.DialContext(ctx, network, addr)
}
