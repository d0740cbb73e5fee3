package several

import (
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// timedEvent is the payload of insertOld.
type timedEvent struct {
	site.Event
	Written time.Time `json:"written"`
}

// countWrittenSince counts the different events among payloads that were inserted after a time.
func countWrittenSince(t *testing.T, payloads [][]byte, since time.Time) int {
	t.Helper()
	found := map[site.Event]bool{}
	for _, payload := range payloads {
		var e timedEvent
		if err := json.Unmarshal(payload, &e); err != nil {
			t.Fatal(err)
		}
		if e.Written.After(since.Truncate(time.Microsecond)) { // the precision of Postgres
			found[e.Event] = true
		}
	}
	return len(found)
}

type period struct{ from, to time.Time }

type sample struct{ written, arrived time.Time }

// meter notes when each event first reaches a consumer.
type meter struct {
	t    *testing.T
	name string

	mu      sync.Mutex
	samples map[site.Event]sample
}

func meterOfEndpoint(t *testing.T, endpoint *brokers.Endpoint) *meter {
	m := &meter{t: t, name: "the other endpoint", samples: map[site.Event]sample{}}
	endpoint.SetJudge(func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
		for _, e := range events {
			m.note(e.Value)
		}
		return http.StatusNoContent
	})
	return m
}

func meterOfKafka(t *testing.T, topic string) *meter {
	m := &meter{t: t, name: "Kafka", samples: map[site.Event]sample{}}
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(t)...), kgo.ConsumeTopics(topic))
	if err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	reading.Go(func() {
		defer client.Close()
		for t.Context().Err() == nil {
			client.PollFetches(t.Context()).EachRecord(func(r *kgo.Record) { m.note(r.Value) })
		}
	})
	t.Cleanup(reading.Wait)
	return m
}

func (m *meter) note(payload []byte) {
	arrived := time.Now()
	var e timedEvent
	if err := json.Unmarshal(payload, &e); err != nil {
		m.t.Error(err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, seen := m.samples[e.Event]; !seen {
		m.samples[e.Event] = sample{e.Written, arrived}
	}
}

// median returns the median latency of the events that were written in these periods.
func (m *meter) median(periods []period) time.Duration {
	m.t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	var latencies []time.Duration
	for _, s := range m.samples {
		if slices.ContainsFunc(periods, func(p period) bool { return s.written.After(p.from) && s.written.Before(p.to) }) {
			latencies = append(latencies, s.arrived.Sub(s.written))
		}
	}
	if len(latencies) == 0 {
		m.t.Fatalf("%s has got no event of %v", m.name, periods)
	}
	slices.Sort(latencies)
	return latencies[len(latencies)/2].Round(time.Microsecond)
}
