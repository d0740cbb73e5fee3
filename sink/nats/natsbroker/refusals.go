package natsbroker

import (
	"sync"
	"time"
)

const (
	maxRefusals = 1024
	refusedFor  = 10 * time.Minute // a mapping may change
)

// Refusals remembers, from one sink to the next, which mapped streams have refused a topic's message for its size. An event can become a dead
// letter only before it is sent, and only the answer shows where a mapping leads. The zero value is ready, and nil remembers nothing.
type Refusals struct {
	mu      sync.Mutex
	byTopic map[string]sizeRefusal
}

type sizeRefusal struct {
	stream string
	at     time.Time
}

func (r *Refusals) add(topic, stream string) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byTopic == nil || len(r.byTopic) >= maxRefusals {
		r.byTopic = map[string]sizeRefusal{}
	}
	r.byTopic[topic] = sizeRefusal{stream, time.Now()}
}

// streamOf returns the stream that has lately refused a message of a topic, or "".
func (r *Refusals) streamOf(topic string) string {
	if r == nil {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, ok := r.byTopic[topic]; ok && time.Since(last.at) < refusedFor {
		return last.stream
	}
	return ""
}
