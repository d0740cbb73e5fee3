package kafka

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A record has the time of its event's commit, unless that would make the brokers refuse it or delete it soon.
func TestTimeOfARecord(t *testing.T) {
	now := time.Now().Truncate(time.Millisecond)
	week := "604800000"
	for _, test := range []struct {
		name      string
		retention string // of the topic, in ms
		denied    bool
		committed time.Time
		want      time.Duration // before now
	}{
		{"just now", week, false, now.Add(-time.Second), time.Second},
		{"not known", week, false, time.Time{}, 0},
		{"ahead of our clock", week, false, now.Add(2 * time.Hour), 0},
		{"a backlog of a day", week, false, now.Add(-24 * time.Hour), 24 * time.Hour},
		{"older than half of the retention", week, false, now.Add(-6 * 24 * time.Hour), 84 * time.Hour},
		{"much older than a short retention", "3600000", false, now.Add(-24 * time.Hour), 30 * time.Minute},
		{"kept for ever", "-1", false, now.Add(-1000 * time.Hour), 1000 * time.Hour},
		{"the retention may not be read", week, true, now.Add(-24 * time.Hour), time.Minute},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := cluster(t)
			setRetention(t, c, test.retention)
			if test.denied {
				c.ControlKey(int16(kmsg.DescribeConfigs), func(request kmsg.Request) (kmsg.Response, error, bool) {
					c.KeepControl()
					return denied(request), nil, true
				})
			}
			k, ev := open(t, testConfig(c)), orderEvent()
			ev.Committed = test.committed
			if err := k.Publish(t.Context(), ev, now, func(error) {}); err != nil {
				t.Fatal(err)
			}
			if err := k.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := now.Sub(consume(t, c, "outbox.event.order", 1)[0].Timestamp); got != test.want {
				t.Errorf("the record is of %s ago, want %s", got, test.want)
			}
		})
	}
}

// A retention that changes while the sink lives is noticed.
func TestRetentionBecomesShorter(t *testing.T) {
	c := cluster(t)
	setRetention(t, c, "-1")
	k, now := open(t, testConfig(c)), time.Now().Truncate(time.Millisecond)
	r := &record{Record: kgo.Record{Topic: "outbox.event.order"}, topic: &topic{}}
	age := func(after time.Duration) time.Duration {
		at := now.Add(after)
		return at.Sub(k.timestamp(t.Context(), r, now.Add(-24*time.Hour), at))
	}
	if got := age(0); got != 24*time.Hour {
		t.Errorf("kept for ever: %s", got)
	}
	setRetention(t, c, "3600000")
	if got := age(2 * maxAgeKnownFor); got != 30*time.Minute {
		t.Errorf("kept for an hour: %s", got)
	}
}

func setRetention(t *testing.T, c *kfake.Cluster, ms string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(c.ListenAddrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	_, _ = admin.CreateTopic(t.Context(), 1, 1, nil, "outbox.event.order") // it may exist
	altered, err := admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: &ms}}, "outbox.event.order")
	if err != nil || altered[0].Err != nil {
		t.Fatal(err, altered)
	}
}

// denied is what brokers answer without the right to DESCRIBE_CONFIGS.
func denied(request kmsg.Request) kmsg.Response {
	response := request.ResponseKind().(*kmsg.DescribeConfigsResponse)
	for _, asked := range request.(*kmsg.DescribeConfigsRequest).Resources {
		r := kmsg.NewDescribeConfigsResponseResource()
		r.ErrorCode, r.ResourceType, r.ResourceName = kerr.TopicAuthorizationFailed.Code, asked.ResourceType, asked.ResourceName
		response.Resources = append(response.Resources, r)
	}
	return response
}
