package nats

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// busy returns n events of one key.
func busy(n int) (events []*decode.Event) {
	for i := range n {
		events = append(events, order("a", i))
	}
	return events
}

// burst sends events with a new sink, and holds the first acknowledgement back until all of them are queued.
func (w *world) burst(between *wire, events []*decode.Event) *session {
	b := w.broker()
	b.Dial = between.dial
	held := between.catch(&between.down, `{"stream":`)
	s := open(w.t, b, w.config()).send(events[0])
	answer := receive(w.t, held)
	s.send(events[1:]...)
	answer()
	return s
}

// holdsBusy checks that the stream has the events of busy once and in order, and returns how many have come in batches.
func (w *world) holdsBusy(n int) (batched int) {
	w.t.Helper()
	stored := w.stored()
	for i, m := range stored {
		if got := strings.TrimSpace(string(m.Data())); got != fmt.Sprint("a", i) {
			w.t.Fatalf("message %d is %s", i, got)
		}
		if m.Headers().Get("Nats-Batch-Id") != "" {
			batched++
		}
	}
	if len(stored) != n {
		w.t.Fatalf("the stream has %d messages, want %d", len(stored), n)
	}
	return batched
}

// countRoundTrips counts the messages that ask for a reply.
func (w *wire) countRoundTrips() *atomic.Int64 {
	n := new(atomic.Int64)
	w.set(func() {
		w.up = func(frame []byte, _ func()) bool {
			line, _, _ := bytes.Cut(frame, []byte("\n"))
			n.Add(int64(bytes.Count(line, []byte(" _INBOX."))))
			return true
		}
	})
	return n
}

// The second sink is that of a bridge which was killed before it could write a checkpoint.
func TestBusyKeyNeedsFewRoundTripsAlsoAfterACrash(t *testing.T) {
	t.Parallel()
	w := shared(t)
	w.stream(nil)
	for _, n := range []int{5000, 6000} {
		between := new(wire)
		trips := between.countRoundTrips()
		w.burst(between, busy(n)).flush().Close()
		w.holdsBusy(n)
		if trips.Load() > int64(n/5) {
			t.Errorf("%d events took %d round trips", n, trips.Load())
		}
	}
}

func TestEventsThatWereStoredSinglyAreNotRepeatedSingly(t *testing.T) {
	t.Parallel()
	w, between := shared(t), new(wire)
	w.stream(func(c *jetstream.StreamConfig) { c.AllowAtomicPublish = false })
	w.burst(new(wire), busy(200)).flush().Close()
	w.stream(nil)
	trips := between.countRoundTrips()
	w.burst(between, busy(200)).flush().Close()
	w.holdsBusy(200)
	if trips.Load() > 100 {
		t.Errorf("200 events took %d round trips", trips.Load())
	}
}

func TestBatchThatIsDelayedInPart(t *testing.T) {
	t.Parallel()
	for _, frame := range []string{"Nats-Batch-Sequence: 1\r", "Nats-Batch-Sequence: 20\r", "Nats-Batch-Commit"} {
		t.Run(strings.TrimSpace(frame), func(t *testing.T) {
			t.Parallel()
			w, between := shared(t), new(wire)
			w.stream(nil)
			held := between.catch(&between.up, frame)
			s := w.burst(between, busy(50)).flush()
			receive(t, held)()
			s.send(order("a", 50)).flush()
			w.holdsBusy(51)
		})
	}
}

func TestBatchWhoseAnswerIsLost(t *testing.T) {
	t.Parallel()
	w, between := shared(t), new(wire)
	w.stream(nil)
	commit := between.catch(&between.up, "Nats-Batch-Commit")
	s := w.burst(between, busy(50))
	answer := between.catch(&between.down, `"batch":`)
	receive(t, commit)()
	receive(t, answer)
	s.flush()
	w.holdsBusy(50)
}

func TestBatchThatDoesNotFit(t *testing.T) {
	t.Parallel()
	w := shared(t)
	w.stream(func(c *jetstream.StreamConfig) { c.MaxMsgs = 30 })
	s := w.burst(new(wire), busy(50))
	s.awaitBlocked("is full", 30)
	w.stream(nil)
	s.flush()
	w.holdsBusy(50)
}

func TestPurgedBatchIsSentAgain(t *testing.T) {
	t.Parallel()
	w := shared(t)
	stream := w.stream(nil)
	w.burst(new(wire), busy(50)).flush()
	must(t, stream.Purge(t.Context()))
	w.burst(new(wire), busy(50)).flush()
	w.holdsBusy(50)
}

func TestBatchesWithinTheLimitsOfTheServer(t *testing.T) {
	t.Parallel()
	const maxPayload = 8 << 10
	w := own(t, servers.NATSOptions{Config: "max_payload: 8KB", JetStream: "limits {batch {max_msgs: 300}}"})
	w.stream(nil)
	events := busy(1000)
	open(t, w.broker(), w.config()).send(events[0]).flush()
	headers := (&nats.Msg{Header: w.stored()[0].Headers()}).Size()
	padded(events[900], maxPayload-headers-10) // leaves no room for the headers of a batch
	w.burst(new(wire), events[1:]).flush()
	if batched := w.holdsBusy(1000); batched < 400 {
		t.Errorf("only %d events have come in batches", batched)
	}
}

func TestBusyKeyInTwoStreams(t *testing.T) {
	t.Parallel()
	w, other := shared(t), shared(t)
	w.stream(func(c *jetstream.StreamConfig) { c.Subjects = []string{w.name + ".order"} })
	other.stream(func(c *jetstream.StreamConfig) { c.Subjects, c.MaxBytes = []string{w.name + ".invoice"}, 1 })
	s := w.burst(new(wire), slices.Insert(busy(100), 50, typed(order("a", 100), "invoice")))
	s.awaitBlocked("is full", 50)
	w.holdsBusy(50)
	other.stream(func(c *jetstream.StreamConfig) { c.Subjects = []string{w.name + ".invoice"} })
	s.flush()
	other.holds("a100")
	if batched := w.holdsBusy(100); batched != 99 {
		t.Errorf("%d events have come in batches, want all but the first", batched)
	}
}

func TestRepublishedEventsReachTheNextStream(t *testing.T) {
	t.Parallel()
	w, next := shared(t), shared(t)
	next.stream(func(c *jetstream.StreamConfig) { c.AllowAtomicPublish = false })
	w.stream(func(c *jetstream.StreamConfig) {
		c.RePublish = &jetstream.RePublish{Source: w.name + ".>", Destination: next.name + ".>"}
	})
	w.burst(new(wire), busy(50)).flush()
	next.awaitMessages(50)
}

func TestInitAllowsBatchesAndRowsCannotSteerThem(t *testing.T) {
	t.Parallel()
	w := shared(t)
	s := w.site("atomic_batches: true", "columns: {headers: extra}", "")
	s.Do(0, "init")
	s.Exec(`ALTER TABLE outbox ALTER extra SET DEFAULT '{"Nats-Batch-Commit": "1", "Nats-Batch-Id": "mine"}'`)
	insert(s, 1, 2000)
	s.Run()
	s.CaughtUp()
	if !slices.ContainsFunc(w.stored(), func(m jetstream.Msg) bool { return m.Headers().Get("Nats-Batch-Sequence") == "2" }) {
		t.Error("no event has come in a batch")
	}
	counts(s, 0, "", map[string]int{"rows": 2000, "records": 2000, "missing": 0})
	for _, m := range read(t, w.broker(), w.name+".order") {
		id, _ := m.Header("Nats-Batch-Id")
		if _, shown := m.Header("Nats-Batch-Sequence"); shown || string(id) != "mine" {
			t.Fatalf("it reads back the headers %s", m.Headers)
		}
	}
}

func TestStatusAndDoctorExplainABusyKey(t *testing.T) {
	t.Parallel()
	w, between := shared(t), new(wire)
	w.stream(func(c *jetstream.StreamConfig) { c.AllowAtomicPublish = false })
	url := "url: '" + between.listen(t, w.Nodes[0].Addr()) + "'"
	s := w.site(url+", atomic_batches: true", "", "")
	s.Do(0, "init")
	s.Do(0, "doctor", "does not allow atomic batches")
	w.stream(nil)
	s.Do(0, "doctor", "gets the events of busy keys in atomic batches", "only by sources or mirror")
	w.configure(s, url, "", "")
	between.set(func() {
		between.down = func(frame []byte, send func()) bool {
			slow := bytes.Contains(frame, []byte(`{"stream":"`+w.name+`"`))
			if slow {
				time.AfterFunc(200*time.Millisecond, send)
			}
			return !slow
		}
	})
	bridge := s.Run()
	insert(s, 1, 500)
	s.Env = append(s.Env, "SITE_ADMIN="+bridge.Admin)
	s.AwaitDo(0, "status", "one key limits the speed", w.name+".order", "set sink.nats.atomic_batches: true")
	s.AwaitDo(0, "status --json", `"busy_key"`, `"waiting_events"`)
	between.set(func() { between.down = nil })
	site.Await(t, "the key to be done", func() error {
		if key := bridge.Status()["busy_key"]; key != nil {
			return fmt.Errorf("got %v", key)
		}
		return nil
	})
}

const twoAccounts = `accounts {
	A {jetstream: enabled, users: [{user: a, password: a}], exports: [{stream: "shop.>"}]}
	B {jetstream: enabled, users: [{user: b, password: b}], imports: [{stream: {account: A, subject: "shop.>"}}]}
}
no_auth_user: a`

// The stream that init creates allows batches, and the stream of the other account would refuse their messages.
func TestStreamOfAnotherAccountGetsABusyKey(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{Config: twoAccounts})
	other := on(t, w.NATSCluster, nats.UserInfo("b", "b"))
	w.name = "shop"
	other.name = "shop"
	imported := other.stream(func(c *jetstream.StreamConfig) { c.AllowAtomicPublish = false })
	s := w.site("", "", "")
	s.Do(0, "init")
	insert(s, 1, 1000)
	s.Run()
	s.CaughtUp()

	// The last message is in no batch, so the other stream is complete when it has that.
	_, err := w.js.Publish(t.Context(), "shop.end", nil)
	must(t, err)
	site.Await(t, "the last message", func() error {
		_, err := imported.GetLastMsgForSubject(t.Context(), "shop.end")
		return err
	})
	if own, others := len(w.stored())-1, len(other.stored())-1; own != 1000 || others != 1000 {
		t.Errorf("walferry's stream has %d events, and that of the other account %d, want 1000 in each", own, others)
	}
}

// This is what doctor and the manual advise.
func TestStreamWithSourcesGetsBatches(t *testing.T) {
	t.Parallel()
	w, next := shared(t), shared(t)
	w.stream(nil)
	next.stream(func(c *jetstream.StreamConfig) {
		c.AllowAtomicPublish = false
		c.Sources = []*jetstream.StreamSource{{Name: w.name}}
	})
	w.burst(new(wire), busy(50)).flush()
	if w.holdsBusy(50) == 0 {
		t.Error("no event has come in a batch")
	}
	next.awaitMessages(50)
}
