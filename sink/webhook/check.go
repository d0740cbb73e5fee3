package webhook

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
)

const (
	whyEndpoint  = "its events wait in Postgres, and soon those of the other endpoints too"
	checkTimeout = 10 * time.Second
)

// Check implements broker.Checked. It sends no request, because a simple receiver would take any for an event.
func (b Broker) Check(ctx context.Context, _ *config.Config, topics []string) finding.Broker {
	k := finding.Broker{Name: "webhooks", List: b.each(ctx, (*client).check)}
	k.Answered = !slices.ContainsFunc(k.List, func(f finding.Finding) bool { return f.Status == finding.Failure })
	b.destination().CheckTopics(&k, topics)
	return k
}

// each checks all endpoints at the same time.
func (b Broker) each(ctx context.Context, check func(*client, context.Context, *finding.List)) finding.List {
	found := make([]finding.List, len(b.Endpoints))
	var checks sync.WaitGroup
	for i, w := range b.Endpoints {
		checks.Go(func() {
			c, err := newClient(w)
			if err != nil {
				found[i].Fail("login", whyEndpoint, err)
				return
			}
			defer c.close()
			check(c, ctx, &found[i])
		})
	}
	checks.Wait()
	return slices.Concat(found...)
}

func (c *client) check(ctx context.Context, found *finding.List) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if _, err := c.token(ctx); err != nil {
		found.Add(finding.Failure, "login", err.Error(), whyEndpoint, "correct "+c.Key()+".oauth")
	}
	if c.proxy() != nil {
		found.Add(finding.Note, "connection", "unknown: "+c.name+" is behind a proxy", "only `walferry doctor --send-test-event` can check it")
		return
	}
	dial, port := (&net.Dialer{}).DialContext, "80"
	if c.url.Scheme == "https" {
		dial, port = (&tls.Dialer{Config: c.login.TLS}).DialContext, "443"
	}
	conn, err := dial(ctx, "tcp", net.JoinHostPort(c.url.Hostname(), cmp.Or(c.url.Port(), port)))
	if err != nil {
		a := noAnswer(err, false, nil)
		found.Add(finding.Failure, "connection", c.name+" "+a.What, whyEndpoint, cmp.Or(a.Cure, "start the receiver, or "+checkURL))
		return
	}
	_ = conn.Close() // nothing was sent
	found.OK("connection", "%s takes connections; only --send-test-event checks its path and secret", c.name)
}
