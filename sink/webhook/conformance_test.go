package webhook

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/sender"
	"github.com/walferry/walferry/sink/sinktest"
)

func TestConformance(t *testing.T) {
	for _, batch := range []int{1, 20} {
		t.Run(fmt.Sprint("batch of ", batch), func(t *testing.T) {
			t.Parallel()
			sinktest.Run(t, sinktest.Features{Deduplicates: true, NamesEvent: true}, func(t *testing.T) sinktest.Destination {
				d := &destination{batch: batch}
				d.SetJudge(d.judge)
				d.server = httptest.NewServer(d)
				t.Cleanup(d.server.Close)
				return d
			})
		})
	}
}

// destination drops duplicates by their webhook-id, as a receiver should.
type destination struct {
	receiver.Receiver
	server   *httptest.Server
	batch    int
	paused   sync.RWMutex
	losing   atomic.Bool
	statuses sync.Map // by topic
}

func (d *destination) judge(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
	d.paused.RLock()
	defer d.paused.RUnlock()
	for _, e := range events {
		if status, ok := d.statuses.Load(e.Topic); ok {
			return status.(int)
		}
	}
	if d.losing.Swap(false) {
		d.Keep(events)
		panic(http.ErrAbortHandler)
	}
	return http.StatusOK
}

func (d *destination) Open(t *testing.T, cfg sink.Config) sink.Sink {
	w := config.Webhook{URL: config.Secret(d.server.URL), Secret: receiver.Secret, Concurrency: 8, Batch: d.batch, Timeout: time.Minute}
	s, err := Broker{Endpoints: config.Webhooks{w}, MaxRecords: 1000}.Open(t.Context(), broker.Config{Config: cfg, Sources: []*config.Routing{{}}})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (d *destination) Stored(_ *testing.T, topic string) (stored []route.Message) {
	seen := map[string]bool{}
	for _, e := range d.Events() {
		if e.Topic != topic || seen[e.WebhookID] {
			continue
		}
		m := route.Message{Topic: e.Topic, Key: e.Key, Value: e.Value}
		for name, value := range e.Headers {
			m.Add(name, []byte(value))
		}
		stored, seen[e.WebhookID] = append(stored, m), true
	}
	return stored
}

func (d *destination) Pause() (resume func()) {
	d.paused.Lock()
	return d.paused.Unlock
}

func (d *destination) LoseAnswer() (lost func() bool) {
	d.losing.Store(true)
	return func() bool { return !d.losing.Load() }
}

func (d *destination) Reject(_ *testing.T, topic string) error {
	d.statuses.Store(topic, http.StatusUnprocessableEntity)
	return sender.ErrRefused
}

func (d *destination) Unbind(_ *testing.T, topic string) (bind func()) {
	d.statuses.Store(topic, http.StatusNotFound)
	return func() { d.statuses.Delete(topic) }
}

func (d *destination) Restart(*testing.T) { d.server.CloseClientConnections() }
