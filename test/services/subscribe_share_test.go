package services

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// importer is a carrier that reads each topic by itself. RabbitMQ has one queue for all.
type importer interface {
	// importRecords fills a second topic, and returns its name.
	importRecords(n, keys int) string
}

func (k *kafkaTopic) importRecords(n, keys int) string {
	topic := k.stream.name + ".import"
	k.stream.create(topic, 1, nil)
	var all []*kgo.Record
	for i := range n {
		all = append(all, &kgo.Record{Topic: topic, Key: []byte(strconv.Itoa(i % keys))})
	}
	must(k.stream.t, k.stream.client.ProduceSync(k.stream.t.Context(), all...).FirstErr())
	return topic
}

func (j *jetStream) importRecords(n, keys int) string {
	const topic = "events.import"
	for i := range n {
		_, err := j.js.PublishMsg(j.t.Context(), &nats.Msg{Subject: topic, Header: nats.Header{"walferry-key": {strconv.Itoa(i % keys)}}})
		must(j.t, err)
	}
	return topic
}

// Each turn is cut short. Where the broker has a second topic, that has a backlog of slow records.
func TestSubscribeSharesItsWorkersByTime(t *testing.T) {
	t.Parallel()
	const quick, slow = 400, 2000
	for name, batches := range map[string]bool{"single": false, "batches": true} {
		t.Run(name, func(t *testing.T) {
			onCarriers(t, func(s *subscription) {
				cfg := s.config(subscribe.Config{Concurrency: 4})
				if c, hasTopics := s.carrier.(importer); hasTopics {
					cfg.Topics = append(cfg.Topics, c.importRecords(slow, 40))
				}
				var imported atomic.Int64
				handleAll := func(ctx context.Context, messages []event.Message) (err error) {
					if messages[0].Topic != s.address().Topic {
						imported.Add(1)
						<-time.After(500 * time.Millisecond)
						return nil
					}
					<-time.After(4 * time.Millisecond)
					for _, m := range messages {
						err = errors.Join(err, s.note(ctx, m))
					}
					return err
				}
				var i *instance
				if batches {
					cfg.BatchSize = 3
					i = s.run(s.batchConsumer(cfg, handleAll))
				} else {
					i = s.run(s.consumer(cfg, func(ctx context.Context, m event.Message) error { return handleAll(ctx, []event.Message{m}) }))
				}
				eventually(s.t, "the import runs", func() bool { return imported.Load() > 0 || len(cfg.Topics) == 1 })
				before := imported.Load()
				s.produce(quick, 7)
				s.await(quick)
				if calls := imported.Load() - before; calls > 100 {
					s.t.Errorf("the quick records have waited for %d slow calls", calls)
				}
				i.stop()
				s.once(quick)
			})
		})
	}
}
