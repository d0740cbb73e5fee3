package broker

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/sink"
)

// headStart is how long a node is tried alone.
const headStart = 250 * time.Millisecond

// ConnectAny returns the first connection to one of the nodes, and closes any other. The order is random, so that a node which accepts logins but
// cannot store messages does not get every session. A node that does not answer keeps its time, but the next is tried meanwhile.
// A connection must outlive the context of connect.
func ConnectAny[N, C any](ctx context.Context, nodes []N, connect func(context.Context, N) (C, error), disconnect func(C)) (none C, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	returned := make(chan struct{})
	defer close(returned)
	connected := make(chan C)
	failed := make(chan struct{}, len(nodes))
	failures := make([]error, len(nodes))
	try := func(i int) {
		c, err := connect(ctx, nodes[i])
		if err != nil {
			failures[i] = err
			failed <- struct{}{}
			return
		}
		select {
		case connected <- c:
		case <-returned:
			disconnect(c)
		}
	}

	untried := rand.Perm(len(nodes))
	for left := len(nodes); left > 0; {
		if len(untried) > 0 {
			go try(untried[0])
			untried = untried[1:]
		}
		select {
		case c := <-connected:
			return c, nil
		case <-failed:
			left--
		case <-time.After(headStart):
		}
	}
	return none, noNode(failures)
}

// noNode joins the failures of all nodes. The result is fatal only if each of them is: a node that was just replaced knows no users yet.
func noNode(failures []error) error {
	decisive := max(0, slices.IndexFunc(failures, func(err error) bool {
		class, _, _ := Classify(err)
		return class != sink.Fatal && !match.Of[*tls.CertificateVerificationError](err)
	}))
	all := failures[decisive]
	for _, other := range slices.Delete(failures, decisive, decisive+1) {
		all = fmt.Errorf("%w; %s", all, other.Error())
	}
	return all
}
