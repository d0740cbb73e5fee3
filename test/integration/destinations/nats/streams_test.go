package nats

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func (s *session) awaitLoss(text string) {
	s.t.Helper()
	site.Await(s.t, "the loss "+text, func() error {
		if got := s.lost(); !strings.Contains(got, text) {
			return errors.New("got " + got)
		}
		return nil
	})
}

func TestInterestRetentionNeedsAConsumer(t *testing.T) {
	t.Parallel()
	w := shared(t)
	stream := w.stream(func(c *jetstream.StreamConfig) { c.Retention = jetstream.InterestPolicy })
	consumer := func(name, filter string) {
		_, err := stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: name, FilterSubject: w.name + filter})
		must(t, err)
	}
	consumer("invoices", ".invoice")
	between, b := new(wire), w.broker()
	b.Dial = between.dial
	s := open(t, b, w.config()).send(order("a", 1))
	s.awaitBlocked("has interest retention and no consumer for subject "+w.name+".order", 0)
	consumer("all", ".*")
	s.flush()
	if got := read(t, w.broker(), w.name+".order"); len(got) != 1 {
		t.Fatalf("the stream has %d messages, want 1", len(got))
	}

	review := receive(t, between.catch(&between.up, "STREAM.INFO")) // so that the next event is sent before the sink has looked again
	must(t, stream.DeleteConsumer(t.Context(), "all"))
	s.send(order("a", 2)).flush()
	review()
	s.awaitLoss("has lost its last consumer of subject " + w.name + ".order")
	s.send(order("a", 3)).awaitBlocked("no consumer", 2)
}

func TestSubjectThatMovesToAnotherStream(t *testing.T) {
	t.Parallel()
	w, first := shared(t), jetstream.StreamConfig{}
	first.Name, first.Subjects = w.name+"_first", []string{w.name + ".order"}
	s := open(t, w.broker(), w.config()).send(order("a", 1))
	s.awaitBlocked("no stream takes subject "+w.name+".order: run `walferry init`", 0)
	_, err := w.js.CreateStream(t.Context(), first)
	must(t, err)
	s.flush()
	first.Subjects = []string{w.name + "_none"}
	_, err = w.js.UpdateStream(t.Context(), first)
	must(t, err)
	w.stream(nil)
	s.send(order("a", 2)).flush()
	w.holds("a2")
	if s.lost() != "" {
		t.Errorf("it reports the loss %s", s.lost())
	}
}

func TestReplyOfASubscriberIsNoAcknowledgement(t *testing.T) {
	t.Parallel()
	w := shared(t)
	w.stream(nil)
	between, b := new(wire), w.broker()
	b.Dial = between.dial
	between.set(func() {
		between.down = func(frame []byte, _ func()) bool { return !strings.Contains(string(frame), `{"stream":`) }
	})
	_, err := w.js.Conn().Subscribe(w.name+".>", func(m *nats.Msg) { _ = m.Respond([]byte("thanks")) })
	must(t, errors.Join(err, w.js.Conn().Flush()))
	s := open(t, b, w.config()).send(order("a", 1))
	s.awaitBlocked("a subscriber of "+w.name+".order replies", 0)
}

func TestEventsThatNoStreamCanTake(t *testing.T) {
	t.Parallel()
	const maxPayload, maxSize = 256 << 10, 128 << 10
	w := own(t, servers.NATSOptions{Config: "max_payload: 256KB"})
	w.stream(func(c *jetstream.StreamConfig) { c.MaxMsgSize = maxSize })
	s := open(t, w.broker(), w.config()).send(order("a", 1)).flush()
	first := w.stored()[0]
	headers := (&nats.Msg{Header: first.Headers()}).Size()
	dots, longKey := order("a", 2), order(strings.Repeat("k", 1<<16), 2)
	dots.AggregateType = []byte("a..b")
	for _, test := range []struct {
		err  error
		kind route.Kind
		text string
	}{
		{s.try(dots), route.Unroutable, "no NATS subject"},
		{s.try(longKey), route.TooLarge, "its key and headers"},
		{s.try(padded(order("a", 2), maxPayload-headers+1)), route.TooLarge, "262145 bytes with its headers, max_payload"},
		{s.try(padded(order("a", 2), maxSize-headers+1)), route.Refused, "131073 bytes with its headers, max_msg_size"},
	} {
		if poison, ok := errors.AsType[*route.PoisonError](test.err); !ok || poison.Kind != test.kind || !strings.Contains(poison.Reason, test.text) {
			t.Errorf("got %v, want the poison %s: %s", test.err, test.kind, test.text)
		}
	}
	s.send(padded(order("a", 2), maxSize-headers)).flush()
	w.stream(nil)
	site.Await(t, "the new limit", func() error { return s.try(padded(order("a", 3), maxPayload-headers)) })
	s.flush()
	w.holds("a1 a2 a3")
}

func TestInitLeavesOtherStreamsAlone(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{Nodes: 3})
	_, err := w.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "theirs", Subjects: []string{"theirs.order"}})
	must(t, err)
	b := w.broker()
	prepare := func(topics ...string) string {
		var did []string
		if err := b.Prepare(t.Context(), topics, func(what string) { did = append(did, what) }); err != nil {
			return err.Error()
		}
		return strings.ReplaceAll(strings.Join(did, "; "), w.name, "OWN")
	}
	for _, test := range [][2]string{
		{prepare("a.b.*", "theirs.*"), "created stream OWN for a.b.>: file storage, replicas: 3, keeps messages for 1h0m0s, at most 1GiB"},
		{prepare("a.b.*", "a.b.c", "*"), ""},
		{prepare("a.*", "b"), "added a.>, b to stream OWN"},
	} {
		if test[0] != test[1] {
			t.Errorf("got %q, want %q", test[0], test[1])
		}
	}
	stream, err := w.js.Stream(t.Context(), w.name)
	must(t, err)
	if c := stream.CachedInfo().Config; !slices.Equal(c.Subjects, []string{"a.>", "b"}) || c.Discard != jetstream.DiscardNew || c.Replicas != 3 {
		t.Errorf("got %+v", c)
	}
	b.Stream.Name = "theirs"
	if !strings.Contains(prepare("c.*"), "does not change stream theirs") {
		t.Errorf("got %q for a stream of others", prepare("c.*"))
	}
	b = own(t, servers.NATSOptions{}).broker()
	if !strings.Contains(prepare("*.events"), "no stream can take all subjects of the form *.events") {
		t.Errorf("got %q for a topic without a fixed start", prepare("*.events"))
	}
}
