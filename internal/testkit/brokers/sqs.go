package brokers

import (
	"context"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Queue is a queue of the shared ElasticMQ, behind a proxy that checks the limits of SQS. It implements site.Broker.
type Queue struct {
	*queues.Proxy
	Subscriber
	Front   *httptest.Server // of the proxy
	URL     string           // of the queue, through the proxy
	Options string           // more keys of the queue, each after a comma
}

// NewQueue returns a Queue that lives as long as the test. From then on, the process has an invented login.
func NewQueue(t *testing.T, name string) *Queue {
	t.Helper()
	if err := queues.InventLogin(); err != nil {
		t.Fatal(err)
	}
	server, err := site.SharedElasticMQ()
	if err != nil {
		t.Fatal(err)
	}
	q := &Queue{Proxy: &queues.Proxy{Server: server.URL()}, Subscriber: Subscriber{t: t}}
	if q.Consumer, err = queues.Create(t.Context(), server.URL(), name); err != nil {
		t.Fatal(err)
	}
	q.Front = httptest.NewUnstartedServer(q.Proxy)
	q.Front.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	q.Front.Start()
	q.URL = queues.URLOf(q.Front.URL, name)
	t.Cleanup(func() {
		q.Front.Close()
		_ = q.Consumer.Delete(context.WithoutCancel(t.Context())) // the test may have deleted it
		if err := q.Breach(); err != nil {
			t.Errorf("walferry has broken a limit of SQS: %v", err)
		}
	})
	return q
}

// QueueOf returns a Queue for a Site, whose commands must print neither the login nor the text of an answer.
func QueueOf(s *site.Site, name string) *Queue {
	s.T.Cleanup(func() {
		if said := s.Said(); strings.Contains(said, queues.SecretKey) || strings.Contains(said, queues.PlantedInAnswer) {
			s.T.Error("walferry has printed the secret key, or the text of an answer")
		}
	})
	return NewQueue(s.T, name)
}

// SQS returns a Queue that also takes replays.
func SQS(s *site.Site) site.Broker {
	q := QueueOf(s, s.Name+".fifo")
	q.Options = ", topics: ['*', 'replay.*']"
	return q
}

// Keys implements site.Broker.
func (q *Queue) Keys() site.Keys {
	return site.Keys{Sink: "sqs: {url: '" + q.URL + "'" + q.Options + "}"}
}

// Address implements site.Broker.
func (q *Queue) Address() string { return q.URL }

// Subscriber is the part of a site.Broker that reads a queue.
type Subscriber struct {
	Consumer *queues.Queue
	t        *testing.T
}

// Listen implements site.Broker.
func (Subscriber) Listen() {}

// Events returns all events that the queue has had.
func (q Subscriber) Events() []queues.Event {
	q.t.Helper()
	events, err := q.Consumer.Events(q.t.Context())
	if err != nil {
		q.t.Fatal(err)
	}
	return events
}

// Messages implements site.Broker.
func (q Subscriber) Messages() (all []site.Message) {
	for _, e := range q.Events() {
		all = append(all, site.Message{Topic: e.Topic, Key: string(e.Key), Value: string(e.Value), Headers: e.Headers})
	}
	return all
}
