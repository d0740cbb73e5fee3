package sequences

import (
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// fifoQueue is a queue of ElasticMQ, behind a proxy that fails some entries. walferry's state is in Postgres.
type fifoQueue struct {
	w        *world
	url      string
	proxy    *queues.Proxy
	consumer *queues.Queue
	seen     int
}

// fifoQueues is like kafkaBrokers.
func fifoQueues(t *testing.T) func(*world) broker {
	start := whenNeeded(t, func() (*servers.QueueServer, error) { return servers.ElasticMQ(t.Context()) })
	return func(w *world) broker {
		w.story.check(queues.InventLogin())
		server, err := start()
		w.story.check(err)
		q := &fifoQueue{w: w, proxy: &queues.Proxy{Server: server.URL()}}
		q.consumer, err = queues.Create(w.ctx, server.URL(), w.name+".fifo")
		w.story.check(err)
		q.proxy.SetScript(failSomeOnce())
		front := httptest.NewServer(q.proxy)
		q.url = queues.URLOf(front.URL, w.name+".fifo")
		w.cleanups = append(w.cleanups, front.Close, func() { _ = q.consumer.Delete(w.ctx) })
		return q
	}
}

// failSomeOnce returns a script that fails each event at most once, so that no command gives up.
func failSomeOnce() func(queues.Request) queues.Fault {
	var failed sync.Map
	return func(r queues.Request) queues.Fault {
		fault := queues.Fault{Entries: map[string]string{}}
		for _, entry := range r.Entries {
			e, _ := queues.Message{MessageAttributes: entry.MessageAttributes}.Event() // the consumer reports an error
			if n := e.Headers["n"]; strings.HasSuffix(n, "7") && len(n) < 3 {
				if _, before := failed.Swap(n, true); !before {
					fault.Entries[entry.ID] = "InternalError"
				}
			}
		}
		return fault
	}
}

func (*fifoQueue) shared() bool   { return true }
func (*fifoQueue) readable() bool { return false }

func (*fifoQueue) supports(o option) bool {
	return o != exactlyOnce && o != compacted && o != twoPartitions
}

func (q *fifoQueue) configure(config object) { config["sink"].(object)["sqs"] = object{"url": q.url} }

func (q *fifoQueue) read() (messages []message) {
	q.w.story.check(q.proxy.Breach())
	events, err := q.consumer.Events(q.w.ctx)
	q.w.story.check(err)
	for _, e := range events[q.seen:] {
		value := either(e.Value == nil, nil, new(string(e.Value)))
		messages = append(messages, message{Topic: e.Topic, Key: string(e.Key), Headers: e.Headers, Value: value})
	}
	q.seen = len(events)
	return messages
}
