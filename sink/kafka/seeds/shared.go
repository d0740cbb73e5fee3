package seeds

import (
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Options returns the options for clients that use a Dialer, and the function that they must get as their kgo.Dialer.
// If probes is nil, these clients get their own.
func Options(seeds []string, dial DialFunc, probes *Probes) ([]kgo.Opt, DialFunc) {
	c := &clients{seeds: seeds, dial: dial, probes: probes}
	return []kgo.Opt{kgo.SeedBrokers(seeds...), kgo.RetryBackoffFn(c.backoff)}, c.dialContext
}

// clients is the state of one result of Options.
type clients struct {
	seeds []string
	dial  DialFunc

	first  sync.Once
	probes *Probes // never nil after the first connection
	gaveUp atomic.Pointer[time.Time]
}

func (c *clients) dialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	c.first.Do(func() {
		if c.probes == nil {
			c.probes = NewProbes(context.WithoutCancel(ctx))
		}
	})
	d := Dialer{Seeds: c.seeds, Dial: c.dial, Probes: c.probes, GaveUp: func() { c.gaveUp.Store(new(time.Now())) }}
	return d.DialContext(ctx, network, addr)
}

// backoff doubles from 250 ms to 5 s, as kgo does. But a request goes on quickly from a silent address, because a start has dozens of requests.
func (c *clients) backoff(failures int) time.Duration {
	at := c.gaveUp.Load()
	metSilence := at != nil && time.Since(*at) < lookEvery
	if metSilence && failures <= len(c.seeds) {
		return 10 * time.Millisecond
	}
	least := 200 * time.Millisecond << min(max(failures-1, 0), 5)
	return min(least+rand.N(least/2), 5*time.Second)
}
