package stream

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/testkit/world"
)

// A record has the time of its event's commit, not of its reading: windows, offsets by time and retention go by it. Half of the topic's
// retention always remains.
func TestRecordsHaveTheTimeOfTheirCommit(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	hour := "3600000"
	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 1, map[string]*string{"retention.ms": &hour}, w.Prefix+".order"); err != nil {
		t.Fatal(err)
	}
	from := time.Now().Truncate(time.Millisecond)
	w.Insert("k", "1")
	to := time.Now()
	w.DrainAll() // begins later
	if at := w.Records()[0].Timestamp; at.Before(from) || at.After(to) {
		t.Errorf("the record is of %s, the commit was between %s and %s", at, from, to)
	}

	o := w.Open()
	k, err := o.Broker.Open(t.Context(), o.Publishing())
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	ev, now := &decode.Event{
		ID: []byte("old"), AggregateType: []byte("order"), AggregateID: []byte("k"), Committed: time.Now().Add(-24 * time.Hour),
	}, time.Now().Truncate(time.Millisecond)
	if err := k.Publish(t.Context(), ev, now, func(error) {}); err != nil {
		t.Fatal(err)
	}
	if err := k.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if age := now.Sub(w.Records()[1].Timestamp); age != 30*time.Minute {
		t.Errorf("an event of yesterday has a record of %s ago in a topic that keeps an hour", age)
	}
}
