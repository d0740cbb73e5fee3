package bridge

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/lib/tally"
)

// Rows choose their topics, so there may be one for each key. Only the first topics of each database get series of their own.
const (
	processTopics = 1000 // divided among the databases
	leastTopics   = 50   // for each database
	maxTopicLabel = 255  // in bytes
)

type topicCounters struct{ published, bytes prometheus.Counter }

// observer returns the function that counts acknowledged events. It caches the counters of each topic: WithLabelValues is slow.
func (b *Bridge) observer() func(topic string, bytes int, latency time.Duration) {
	database := b.options.Database.Name
	limit := max(processTopics/max(b.options.Databases, 1), leastTopics)
	cached := map[string]topicCounters{}
	latencies := b.metrics.publishLatency.WithLabelValues(database)
	return func(topic string, bytes int, latency time.Duration) {
		if topic == b.options.Kafka.DeadLetterTopic { // a dead letter is progress, but no published event
			b.monitor.LetterParts.Add(1)
			return
		}
		c, ok := cached[topic]
		if !ok {
			topic = b.metrics.topics.label(database, topic, limit)
			c, ok = cached[topic]
		}
		if !ok {
			c = topicCounters{b.metrics.published.WithLabelValues(database, topic), b.metrics.bytes.WithLabelValues(database, topic)}
			cached[topic] = c
		}
		b.monitor.Acknowledged.Add(1)
		c.published.Inc()
		c.bytes.Add(float64(bytes))
		latencies.Observe(latency.Seconds())
	}
}

// topicLabels has the topics with series of their own. Like the series, it outlasts sessions and reloads.
type topicLabels struct {
	mu         sync.Mutex
	byDatabase map[string]map[string]bool
}

// label returns the label under which a topic is counted. limit is the most topics of the database that get their own.
func (t *topicLabels) label(database, topic string, limit int) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.byDatabase[database]
	if own == nil {
		own = map[string]bool{}
		t.byDatabase[database] = own
	}
	if !own[topic] && (len(own) >= limit || len(topic) > maxTopicLabel) {
		return tally.Others
	}
	own[topic] = true
	return topic
}

func (t *topicLabels) remove(database string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byDatabase, database)
}
