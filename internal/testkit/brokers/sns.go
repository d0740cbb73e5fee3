package brokers

import (
	"path"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

// SNSTopic is an SNS topic, and a queue that gets all its messages. It implements site.Broker.
type SNSTopic struct {
	Subscriber
	ARN string

	server string
}

// topicAt directs the requests of a Site to a server.
func topicAt(s *site.Site, server, name string) *SNSTopic {
	s.Check(queues.InventLogin())
	s.Env = append(s.Env, "AWS_ENDPOINT_URL="+server)
	return &SNSTopic{Subscriber: Subscriber{t: s.T}, ARN: queues.ARNOf(name), server: server}
}

// ScriptedTopic returns the SNSTopic that the proxy of q serves.
func ScriptedTopic(s *site.Site, q *Queue) *SNSTopic {
	topic := topicAt(s, q.Front.URL, path.Base(q.URL))
	topic.Subscriber = q.Subscriber
	return topic
}

// MotoTopic returns a SNSTopic of the shared moto, still without a Subscriber.
func MotoTopic(s *site.Site, name string) *SNSTopic {
	server, err := site.SharedMoto()
	s.Check(err)
	s.Check(queues.CreateTopic(s.T.Context(), server.URL(), name))
	return topicAt(s, server.URL(), name)
}

// SNS returns a FIFO topic of the shared moto.
func SNS(s *site.Site) site.Broker {
	topic := MotoTopic(s, s.Name+".fifo")
	topic.Subscriber = topic.Subscribe(s.Name+".fifo", "")
	return topic
}

// Subscribe subscribes a new queue to a MotoTopic. filter is a filter policy, or "".
func (t *SNSTopic) Subscribe(queue, filter string) Subscriber {
	t.t.Helper()
	q, err := queues.Subscribe(t.t.Context(), t.server, t.ARN, queue, filter)
	if err != nil {
		t.t.Fatal(err)
	}
	return Subscriber{q, t.t}
}

// Keys implements site.Broker. The topic also takes replays.
func (t *SNSTopic) Keys() site.Keys {
	return site.Keys{Sink: "sns: {arn: '" + t.ARN + "', topics: ['*', 'replay.*']}"}
}

// Address implements site.Broker.
func (t *SNSTopic) Address() string { return t.ARN }
