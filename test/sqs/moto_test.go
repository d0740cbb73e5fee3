//go:build moto

package sqs

import (
	"maps"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

const insertTwoTypes = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
	VALUES ('order', $1, CASE WHEN random() < 0.3 THEN 'paid' ELSE 'placed' END, $2)`

// The queues are read only at the end, because moto forgets a deduplication id when the message is deleted.
func TestKillsBeforeTwoSubscriptionsOnMoto(t *testing.T) {
	t.Parallel()
	for name, k := range map[string]kind{"fifo": fifoTopic, "standard": standardTopic} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			topic := brokers.MotoTopic(s, s.Name+k.ending)
			topic.Subscriber = topic.Subscribe(s.Name+k.ending, "")
			filtered := topic.Subscribe(s.Name+"-paid"+k.ending, `{"eventType": ["paid"]}`)
			d := &site.Deployment{Site: s, Source: site.WAL, Broker: topic}
			d.SetUp(site.Keys{Table: "headers: {eventType: type}"})
			load := s.Load(insertTwoTypes, 10)
			runWithKills(s)
			load.Stop()
			s.CaughtUp()
			if proof := load.Prove(d.Payloads); k == fifoTopic && len(proof.Duplicated) > 0 {
				t.Errorf("got %v, want no duplicates", proof)
			}
			paid := slices.DeleteFunc(topic.Messages(), func(m site.Message) bool { return m.Headers["eventType"] != "paid" })
			got := filtered.Messages()
			if len(paid) == 0 || !maps.EqualFunc(byKey(got), byKey(paid), slices.Equal) {
				t.Errorf("the filter has passed %d messages, want the %d of its type in the same order", len(got), len(paid))
			}
			t.Logf("%d kills; the filter has passed %d messages", *kills, len(got))
		})
	}
}

func byKey(messages []site.Message) map[string][]string {
	values := map[string][]string{}
	for _, m := range messages {
		values[m.Key] = append(values[m.Key], m.Value)
	}
	return values
}

func TestDoctorOnMoto(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	topic := brokers.MotoTopic(s, s.Name+".fifo")
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: topic}
	d.SetUp(site.Keys{Table: "headers: {a: id, b: id, c: id, d: id, eventType: type}"})
	s.Do(1, "doctor", "has no confirmed subscription")
	topic.Subscribe(s.Name, "")
	s.Do(0, "doctor", "delivers to the standard queue", "redrive policy", "262144 bytes", "only in walferry-headers: d\n")
	topic.ARN = queues.ARNOf("mistyped")
	d.Use()
	s.Do(1, "doctor", "answers NotFound", "create the SNS topic")
}
