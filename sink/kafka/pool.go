package kafka

import (
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/event"
)

// record is a Kafka record plus the state that its produce callback needs. Once it is acknowledged, the pool reuses it and its buffer.
type record struct {
	kgo.Record
	headers  [3]kgo.RecordHeader // backing array for Record.Headers
	bytes    []byte              // key, value and header values
	topic    *topic
	position event.Position
	source   int
	at       time.Time // when the event was received; Record.Timestamp cannot serve, because kgo rounds it
	done     func(error)
	promise  func(*kgo.Record, error) // the kgo produce callback; allocated once and reused with this record
}

// pool holds Kafka records for reuse. It is a stack, because the most recently used record is still in the CPU's caches.
type pool struct {
	keep int // maximum total size, in bytes, of the pooled buffers that exceed smallBuffer

	mu   sync.Mutex
	free []*record
	kept int // current total size, in bytes, of the pooled buffers that exceed smallBuffer
}

// smallBuffer is the size up to which a pooled record always keeps its buffer. A process has at most 16,384 records, so these buffers total at most 8
// MiB, the default of kafka.max_buffered.
const smallBuffer = 512

// get takes a record from the pool, or returns nil if the pool is empty.
func (p *pool) get() *record {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.free) - 1
	if n < 0 {
		return nil
	}
	r := p.free[n]
	p.free = p.free[:n]
	p.kept -= r.large()
	return r
}

// put returns a record to the pool. It drops the record's buffer if the pool's large buffers would exceed p.keep bytes. Otherwise every record would
// keep a buffer for the largest event that it ever carried.
func (p *pool) put(r *record) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.kept+r.large() > p.keep {
		r.bytes = nil
	}
	p.kept += r.large()
	p.free = append(p.free, r)
}

// large returns the capacity of the record's buffer if it exceeds smallBuffer, and 0 otherwise.
func (r *record) large() int {
	if size := cap(r.bytes); size > smallBuffer {
		return size
	}
	return 0
}
