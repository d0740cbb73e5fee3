package nats

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// mapped returns two views of a server that maps the subjects of the first to those of the second.
func mapped(t *testing.T) (from, to *world) {
	from = own(t, servers.NATSOptions{Config: `mappings {"events.*": "shop.{{wildcard(1)}}.{{partition(3,1)}}"}`})
	to = on(t, from.NATSCluster)
	from.name, to.name = "events", "shop"
	return from, to
}

func TestMappedSubjects(t *testing.T) {
	t.Parallel()
	w, shop := mapped(t)
	seen, err := w.js.Conn().SubscribeSync("shop.>")
	must(t, err)
	s := w.site("", "", "")
	if said := s.Do(0, "init", "maps subject"); strings.Contains(said, "created stream events for") {
		t.Errorf("init has created a stream that gets nothing: %s", said)
	}
	s.Do(1, "doctor", "which no stream takes")
	shop.stream(nil)
	s.Do(0, "doctor", "goes to stream shop")
	bridge := s.Run()
	insert(s, 1, 3)
	s.CaughtUp()
	s.Start("reconcile", "--repair").Wait()
	shop.holds("1 2 3")
	if n, _, _ := seen.Pending(); n != 3 {
		t.Errorf("a subscriber has got %d messages, want 3", n)
	}
	must(t, w.js.DeleteStream(t.Context(), "shop"))
	bridge.AwaitOutput("stream shop was deleted after it had acknowledged sequence 3")
}

func TestMappingThatPassesAStreamBy(t *testing.T) {
	t.Parallel()
	w, shop := mapped(t)
	w.stream(nil)
	shop.stream(nil)
	w.burst(new(wire), busy(100)).flush()
	if batched := shop.holdsBusy(100); batched == 0 {
		t.Error("no event has come in a batch")
	}
}

func TestMappedStreamWithoutAConsumer(t *testing.T) {
	t.Parallel()
	w, shop := mapped(t)
	stream := shop.stream(func(c *jetstream.StreamConfig) { c.Retention = jetstream.InterestPolicy })
	s := open(t, w.broker(), w.config()).send(order("a", 1))
	s.awaitBlocked("stream shop has interest retention and no consumer", 0)
	s.Close()
	_, err := stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "all"})
	must(t, err)
	open(t, w.broker(), w.config()).send(order("a", 1), order("a", 2)).flush()
	shop.holds("a1 a2")
}

func TestEventTooLargeForAMappedStream(t *testing.T) {
	t.Parallel()
	w, shop := mapped(t)
	shop.stream(func(c *jetstream.StreamConfig) { c.MaxMsgSize = 64 << 10 })
	s := w.site("", "on_poison: dead_letter", "")
	passesALargeEvent(s, "max_msg_size")
	shop.holds("1 2")
}
