package sqs

import (
	"crypto/rand"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/amazon"
	"github.com/walferry/walferry/sink/sender"
	"github.com/walferry/walferry/sink/sinktest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	sinktest.Run(t, sinktest.Features{Deduplicates: true, NamesEvent: true}, func(t *testing.T) sinktest.Destination {
		d := &destination{Queue: brokers.NewQueue(t, rand.Text()+".fifo")}
		d.SetScript(d.script)
		return d
	})
}

type destination struct {
	*brokers.Queue
	paused sync.RWMutex
	losing atomic.Bool
	codes  sync.Map // by topic
}

func (d *destination) script(r queues.Request) queues.Fault {
	if len(r.Entries) == 0 { // Publish waits for the size limit, and the faults are those of messages
		return queues.Fault{}
	}
	d.paused.RLock()
	defer d.paused.RUnlock()
	fault := queues.Fault{Entries: map[string]string{}, LoseAnswer: d.losing.Swap(false)}
	for _, e := range r.Entries {
		if code, ok := d.codes.Load(e.MessageAttributes["walferry-topic"].StringValue); ok {
			fault.Entries[e.ID] = code.(string)
		}
	}
	return fault
}

func (d *destination) Open(t *testing.T, cfg sink.Config) sink.Sink {
	b := amazon.Broker{Sink: config.Sink{SQS: &config.Queues{{URL: d.URL, Concurrency: 8}}}, MaxRecords: 1000}
	s, err := b.Open(t.Context(), broker.Config{Config: cfg})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (d *destination) Stored(_ *testing.T, topic string) (stored []route.Message) {
	for _, e := range d.Events() {
		if e.Topic != topic {
			continue
		}
		m := route.Message{Topic: e.Topic, Key: e.Key, Value: e.Value}
		for name, value := range e.Headers {
			m.Add(name, []byte(value))
		}
		stored = append(stored, m)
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
	d.codes.Store(topic, "InvalidMessageContents")
	return sender.ErrRefused
}

func (d *destination) Unbind(_ *testing.T, topic string) (bind func()) {
	d.codes.Store(topic, "QueueDoesNotExist")
	return func() { d.codes.Delete(topic) }
}

func (d *destination) Restart(*testing.T) { d.Front.CloseClientConnections() }
