//go:build moto

package sqs

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

// subscription is a queue, and the payloads that it must get for each key.
type subscription struct {
	brokers.Subscriber
	want map[string][]string
}

// check fails if an event is missing or foreign. With fifo, it also fails for a duplicate, and for another order.
func (s subscription) check(t *testing.T, fifo bool) {
	t.Helper()
	got := map[string][]string{}
	messages := s.Messages()
	for _, m := range messages {
		got[m.Key] = append(got[m.Key], m.Value)
	}
	events := 0
	for key, values := range got {
		if !fifo {
			slices.Sort(values)
			got[key] = slices.Compact(values)
		}
		events += len(got[key])
	}
	if !maps.EqualFunc(got, s.want, slices.Equal) {
		t.Errorf("got %v, want %v", got, s.want)
	}
	t.Logf("%d kills: %d events in %d messages", *kills, events, len(messages))
}

// moto scans a whole queue for each new message, and forgets a deduplication id when its message is deleted. So there is no steady load:
// each kill interrupts a burst, and the queues are emptied when that is confirmed.
func TestKillsBeforeTwoSubscriptionsOnMoto(t *testing.T) {
	t.Parallel()
	for name, k := range map[string]kind{"fifo": fifoTopic, "standard": standardTopic} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			topic := brokers.MotoTopic(s, s.Name+k.ending)
			all := subscription{topic.Subscribe(s.Name+k.ending, ""), map[string][]string{}}
			paid := subscription{topic.Subscribe(s.Name+"-paid"+k.ending, `{"eventType": ["paid"]}`), map[string][]string{}}
			d := &site.Deployment{Site: s, Source: site.WAL, Broker: topic}
			d.SetUp(site.Keys{Table: "headers: {eventType: type}"})
			bridge := s.Run()
			s.CaughtUp()
			for round := range *kills {
				for n := range 30 {
					key := fmt.Sprint("k", n%5)
					payload := fmt.Sprintf(`"%04d-%02d"`, round, n)
					all.want[key] = append(all.want[key], payload)
					eventType := "placed"
					if n%3 == 0 {
						eventType = "paid"
						paid.want[key] = append(paid.want[key], payload)
					}
					s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', $1, $2, $3)", key, eventType, payload)
				}
				<-time.After(rand.N(200 * time.Millisecond))
				bridge.Kill()
				bridge = s.Run()
				s.CaughtUp()
				all.Events()
				paid.Events()
			}
			all.check(t, k == fifoTopic)
			paid.check(t, k == fifoTopic)
		})
	}
}

func TestDoctorOnMoto(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	topic := brokers.MotoTopic(s, s.Name+".fifo")
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: topic}
	d.SetUp(site.Keys{Table: "headers: {a: id, b: id, c: id, 'app:d': id, eventType: type}"})
	s.Do(1, "doctor", "has no confirmed subscription")
	topic.Subscribe(s.Name, "")
	s.Do(0, "doctor", "delivers to the standard queue", "redrive policy", "262144 bytes", "only in walferry-headers: app:d\n")
	topic.ARN = queues.ARNOf("mistyped")
	d.Use()
	s.Do(1, "doctor", "answers NotFound", "create the SNS topic")
}

func TestEventsWaitForTheFirstSubscriptionOnMoto(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	topic := brokers.MotoTopic(s, s.Name+".fifo")
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: topic}
	d.SetUp(letters)
	d.Write("a1", "a2")
	s.Run()
	s.AwaitDo(1, "status", "has no confirmed subscription")
	late := subscription{topic.Subscribe(s.Name+".fifo", ""), map[string][]string{"a": {`"a1"`, `"a2"`}}}
	s.CaughtUp()
	late.check(t, true)
}

func TestAPauseKeepsEventsForSeveralSubscriptionsOnMoto(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	topic := brokers.MotoTopic(s, s.Name+".fifo")
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: topic}
	d.SetUp(letters)
	d.Write("a1", "a2")
	s.Run()
	s.AwaitDo(1, "status", "walferry pause")
	s.Do(0, "pause")
	want := map[string][]string{"a": {`"a1"`, `"a2"`}}
	first := subscription{topic.Subscribe(s.Name+"-first.fifo", ""), want}
	second := subscription{topic.Subscribe(s.Name+"-second.fifo", ""), want}
	s.Do(0, "resume")
	s.CaughtUp()
	first.check(t, true)
	second.check(t, true)
}

func TestIgnoringATopicWithoutSubscriptionsFreesTheOthersOnMoto(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	users := brokers.MotoTopic(s, s.Name+"-users")
	orders := brokers.SNS(s)
	sink := fmt.Sprintf("sns: [{arn: '%s', topics: '*.user'}, {arn: '%s'}]", users.ARN, orders.Address())
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: configured{orders, sink}}
	d.SetUp()
	s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'user', n, 'registered', '1' FROM generate_series(1, 9000) n`)
	d.Write("a1")
	advice := []string{"other topics", "ignore.topics", "discards them", "rows be deleted"}
	s.Do(1, "doctor", advice...)
	s.Run()
	s.AwaitDo(1, "status", advice...)
	if got := d.Payloads(); len(got) > 0 {
		t.Fatalf("got %q, want the order to wait behind the users", got)
	}

	d.Use(site.Keys{Database: "ignore: {topics: ['*.user']}"})
	s.Do(0, "reload")
	d.Expect("a1")
	s.CaughtUp()
	s.AwaitDo(0, "status")
}
