//go:build rabbitmq

package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/rabbitmq"
	"github.com/walferry/walferry/sink/sinktest"
)

func TestConformance(t *testing.T) {
	for _, kind := range []string{"classic", "quorum"} {
		t.Run(kind, func(t *testing.T) {
			sinktest.Run(t, sinktest.Features{NamesEvent: true}, func(t *testing.T) sinktest.Destination {
				d := newDestination(t, amqp.Table{"x-queue-type": kind})
				d.bind("q", "#")
				return d
			})
		})
	}
}

// destination has the exchange walferry and the queue q, behind a proxy.
type destination struct {
	*vhost
	proxy *proxy
}

func newDestination(t *testing.T, args amqp.Table) destination {
	t.Helper()
	v := newVHost(t)
	v.exchange("walferry", amqp.ExchangeTopic, nil)
	v.queue("q", args)
	return destination{v, newProxy(t, v.server.Addr())}
}

func (d destination) Open(t *testing.T, cfg sink.Config) sink.Sink {
	t.Helper()
	b := rabbitmq.Broker{Config: config.RabbitMQ{URL: config.Secret(d.at(d.proxy.addr)), Exchange: "walferry", ConfirmTimeout: site.Patience}}
	s, err := b.Open(t.Context(), broker.Config{Config: cfg})
	check(t, err)
	t.Cleanup(s.Close)
	return s
}

func (d destination) Stored(_ *testing.T, topic string) (stored []route.Message) {
	for _, delivery := range d.read("q") {
		m := route.Message{Topic: delivery.RoutingKey, Value: append([]byte{}, delivery.Body...)}
		for name, value := range delivery.Headers {
			switch name {
			case config.RabbitKeyHeader:
				m.Key = []byte(value.(string))
			case config.RabbitTombstoneHeader:
				m.Value = nil
			case config.RabbitTimeHeader, "x-delivery-count":
			default:
				m.Add(name, []byte(value.(string)))
			}
		}
		if m.Topic == topic {
			stored = append(stored, m)
		}
	}
	return stored
}

func (d destination) Pause() (resume func()) {
	d.proxy.paused.Lock()
	return d.proxy.paused.Unlock
}

func (d destination) LoseAnswer() (lost func() bool) {
	d.proxy.cut.Store(true)
	return func() bool { return !d.proxy.cut.Load() }
}

func (d destination) Reject(_ *testing.T, topic string) error {
	d.eval(`ok = rabbit_auth_backend_internal:set_topic_permissions(<<"walferry">>, V, <<"walferry">>, <<"^(?!%s)">>, <<".*">>, <<"test">>)`, topic)
	return rabbitmq.ErrForbidden
}

func (d destination) Restart(t *testing.T) { check(t, d.server.Restart(t.Context())) }

func (d destination) Unbind(*testing.T, string) (bind func()) {
	d.unbind("q", "#")
	return func() { d.bind("q", "#") }
}

// byType opens a sink whose topics are the aggregate types. publish returns a channel for the outcome.
func (d destination) byType() (s sink.Sink, publish func(ev decode.Event) <-chan error) {
	s = d.Open(d.t, sink.Config{MaxBuffered: 1 << 20, Route: route.Config{MaxRecord: 1 << 10, Sources: []route.Source{{Topic: route.MustTemplate("{aggregatetype}")}}}})
	return s, func(ev decode.Event) <-chan error {
		outcome := make(chan error, 1)
		check(d.t, s.Publish(d.t.Context(), &ev, time.Now(), func(err error) { outcome <- err }))
		return outcome
	}
}

func flush(t *testing.T, s sink.Sink) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), site.Patience)
	defer cancel()
	check(t, s.Flush(ctx))
}

// A headers exchange returns one message and takes the next, although routing key, ID and body are the same.
func TestAReturnCountsForItsOwnMessage(t *testing.T) {
	t.Parallel()
	const n = 200
	v := newVHost(t)
	v.exchange("walferry", amqp.ExchangeHeaders, nil)
	v.queue("q", quorum)
	bind := func(side string) {
		v.do(func(c *amqp.Channel) error { return c.QueueBind("q", "", "walferry", false, amqp.Table{"side": side}) })
	}
	bind("0")
	s, publish := destination{v, newProxy(t, v.server.Addr())}.byType()
	var outcomes []<-chan error
	for i := range n {
		outcomes = append(outcomes, publish(decode.Event{
			ID: []byte("same"), AggregateType: []byte("t"), AggregateID: fmt.Append(nil, i), Payload: []byte("same"),
			Headers: []decode.Header{{Key: "side", Value: fmt.Append(nil, i%2)}},
		}))
	}
	check(t, <-outcomes[0])
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := s.Flush(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Flush returns %v, although half of the events have no queue", err)
	}
	for i := 1; i < n; i += 2 {
		if len(outcomes[i]) > 0 {
			t.Fatalf("event %d has ended with %v, and no queue has it", i, <-outcomes[i])
		}
	}
	bind("1")
	flush(t, s)
	keys := map[any]bool{}
	for _, d := range v.await("q", n) {
		keys[d.Headers[config.RabbitKeyHeader]] = true
	}
	if len(keys) != n {
		t.Errorf("got %d different events, want %d", len(keys), n)
	}
}

// The nacks of a full queue come at once, and a confirm for several earlier and later messages of a quorum queue comes after them.
func TestANackAmongConfirmsIsNoConfirm(t *testing.T) {
	t.Parallel()
	const topics, each = 40, 20
	d := newDestination(t, quorum)
	d.bind("q", "open")
	d.queue("full", amqp.Table{"x-max-length": topics, "x-overflow": "reject-publish"})
	d.bind("full", "full.*")
	s, publish := d.byType()
	n := 0
	send := func(topic string) <-chan error {
		n++
		return publish(decode.Event{ID: fmt.Append(nil, n), AggregateType: []byte(topic), AggregateID: fmt.Append(nil, n), Payload: []byte("x")})
	}
	for i := range topics { // a topic's first message is sent alone
		send(fmt.Sprint("full.", i))
	}
	flush(t, s)
	var taken, refused []<-chan error
	for i := range topics {
		for range each {
			taken = append(taken, send("open"))
		}
		refused = append(refused, send(fmt.Sprint("full.", i)))
	}
	for _, outcome := range append(taken, send("open")) {
		check(t, <-outcome)
	}
	for i, outcome := range refused {
		if len(outcome) > 0 {
			t.Fatalf("event %d has ended with %v, and its queue is full", i, <-outcome)
		}
	}
	d.await("full", 2*topics)
	flush(t, s)
}

func TestValuesOfHeaders(t *testing.T) {
	t.Parallel()
	d := newDestination(t, nil)
	d.bind("q", "#")
	_, publish := d.byType()
	check(t, <-publish(decode.Event{
		ID: []byte("1"), AggregateType: []byte("t"), AggregateID: []byte{0xff}, Payload: []byte{}, Committed: time.Unix(-5, 0),
		Headers: []decode.Header{{Key: "text", Value: []byte("ä")}, {Key: "bytes", Value: []byte{0xc3}}, {Key: "null"}, {Key: "content-type", Value: []byte("a/b")}},
	}))
	got := d.await("q", 1)[0]
	want := amqp.Table{"id": "1", config.RabbitKeyHeader: []byte{0xff}, "text": "ä", "bytes": []byte{0xc3}, "null": nil}
	want[config.RabbitTimeHeader] = "1969-12-31T23:59:55Z"
	if !reflect.DeepEqual(got.Headers, want) || got.ContentType != "a/b" || !got.Timestamp.IsZero() {
		t.Errorf("got %+v, want the headers %v, the content type a/b, and no time", got, want)
	}
}

func TestDatabasesShareTheLimitOfUnconfirmedEvents(t *testing.T) {
	t.Parallel()
	d := newDestination(t, nil) // without a binding, so no event ends
	text := fmt.Sprintf("databases: [{name: a, dsn: host=localhost, slot: s, publication: p, outbox: [{table: t}]}]\nsink: {rabbitmq: {url: %q}}", d.url)
	cfg, err := config.Parse("test", []byte(text), os.LookupEnv)
	check(t, err)
	options := database.SettingsOf(cfg, cfg.Databases[0], zerolog.Nop())
	options.Databases = 16
	routes := route.Config{MaxRecord: 1 << 10, Sources: []route.Source{{Topic: route.MustTemplate("t")}}}
	s, err := wiring.Process{}.Open(options).Broker.Open(t.Context(), broker.Config{Config: sink.Config{MaxBuffered: 1 << 30, Route: routes}})
	check(t, err)
	defer s.Close()
	ended, cancel := context.WithCancel(t.Context())
	cancel() // so Publish fails when it would have to wait
	taken := 0
	for s.Publish(ended, &decode.Event{ID: fmt.Append(nil, taken), AggregateID: []byte("k")}, time.Now(), func(error) {}) == nil {
		taken++
	}
	if want := 544; taken != want {
		t.Errorf("the sink takes %d events, want %d", taken, want)
	}
}
