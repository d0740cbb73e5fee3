package nats

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/sink"
)

func padded(ev *decode.Event, size int) *decode.Event {
	ev.Payload = fmt.Appendf(nil, "%-*s", size, ev.Payload)
	return ev
}

func TestRefusedMessageHoldsBackOnlyItsKey(t *testing.T) {
	t.Parallel()
	for _, w := range []*world{shared(t), own(t, servers.NATSOptions{Nodes: 3})} {
		w.stream(func(c *jetstream.StreamConfig) { c.MaxBytes = 8 << 10 })
		s := open(t, w.broker(), w.config()).send(order("a", 1)).flush()
		s.send(padded(order("a", 2), 10<<10), order("a", 3), order("b", 4))
		s.awaitBlocked("stream "+w.name+" is full (maximum bytes exceeded)", 2)
		w.holds("a1 b4")
		w.stream(nil)
		s.flush().awaitBlocked("", 4)
		w.holds("a1 b4 a2 a3")
	}
}

func TestMessageThatIsStoredLate(t *testing.T) {
	t.Parallel()
	w, between := shared(t), new(wire)
	w.stream(nil)
	b := w.broker()
	b.Dial = between.dial
	held := between.catch(&between.up, "id: id-1")
	s := open(t, b, w.config()).send(order("a", 1), order("a", 2)).flush()
	receive(t, held)()
	s.send(order("a", 3)).flush()
	w.holds("a1 a2 a3")
}

func TestOrderWhileTheLeaderMoves(t *testing.T) {
	t.Parallel()
	const keys, round, moves = 300, 1500, 4
	w := own(t, servers.NATSOptions{Nodes: 3})
	w.stream(nil)
	leader := func() string { return w.leader().Name() }
	b, near := w.broker(), w.Nodes[0]
	b.URL = config.Secret(near.URL())
	s, n, leaders := open(t, b, w.config()), 0, map[string]bool{}
	send := func() {
		for range round {
			s.send(order(fmt.Sprintf("k%d-", n%keys), n))
			n++
		}
	}
	for moved := 0; moved < moves || leader() == near.Name(); moved++ {
		leaders[leader()] = true
		send()
		_, err := w.js.Conn().Request("$JS.API.STREAM.LEADER.STEPDOWN."+w.name, nil, site.Patience)
		must(t, err)
		send()
		s.flush()
	}
	for _, node := range w.Nodes {
		if node.Name() == leader() { // which is not the one that the sink is connected to
			send()
			must(t, node.Kill())
			send()
			s.flush()
			must(t, node.Start(t.Context()))
			break
		}
	}
	last, stored := map[string]int{}, w.payloads()
	for _, payload := range stored {
		key, number, _ := strings.Cut(string(payload), "-")
		var i int
		_, err := fmt.Sscan(number, &i)
		if before, ok := last[key]; err != nil || ok && i != before+keys || !ok && i >= keys {
			t.Fatalf("%s is stored after %d", payload, before)
		}
		last[key] = i
	}
	next := w.config()
	next.Ends = s.Sink.(broker.LossWatcher).Ends()
	if lost := s.lost() + open(t, w.broker(), next).lost(); len(stored) != n || len(leaders) < 2 || lost != "" {
		t.Errorf("%d of %d events are stored, by the leaders %v; reported losses: %q", len(stored), n, leaders, lost)
	}
}

func TestFrozenServerIsGivenUp(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{})
	w.stream(nil)
	s := open(t, w.broker(), w.config()).send(order("a", 1)).flush()
	must(t, w.Nodes[0].Freeze())
	ctx, cancel := context.WithTimeout(t.Context(), site.Patience)
	defer cancel()
	err := s.send(order("a", 2), order("a", 3)).Flush(ctx)
	if class, _, _ := w.broker().Classify(err); class != sink.Retry {
		t.Fatalf("got %v of the class %q, want a retry", err, class)
	}
	s.Close()
	must(t, w.Nodes[0].Thaw())
	open(t, w.broker(), w.config()).send(order("a", 2), order("a", 3)).flush()
	w.holds("a1 a2 a3")
}

func typed(ev *decode.Event, aggregateType string) *decode.Event {
	ev.AggregateType = []byte(aggregateType)
	return ev
}
