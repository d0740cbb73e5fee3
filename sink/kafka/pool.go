package kafka

import (
	"math"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// record is a Kafka record plus the state that its produce callback needs. Once it is acknowledged, the pool reuses it and its buffer.
type record struct {
	kgo.Record
	headers     [3]kgo.RecordHeader // backing array for Record.Headers
	bytes       []byte              // key, value and header values
	topic       *topic
	window      *window   // nil unless the topic has one
	flightBytes int64     // what it counts in Sink.flight, or 0
	sent        time.Time // when it entered Sink.flight
	position    event.Position
	source      int
	at          time.Time // when the event was received; Record.Timestamp cannot serve, because kgo rounds it
	committed   time.Time
	isLetter    bool
	number      atomic.Uint64 // not 0 while the client has the record, if Config.Waiting is set; see pool.oldest
	done        func(error)
	promise     func(*kgo.Record, error) // the kgo produce callback; allocated once and reused with this record
	index       int                      // in the pool
	small       [smallBuffer]byte        // backing array for bytes, if they fit
}

func (r *record) ref() route.EventRef {
	id, _ := kafkaclient.Header(&r.Record, event.HeaderID)
	return route.EventRef{Position: r.position, Source: r.source, ID: string(id), Topic: r.Topic}
}

// pool holds Kafka records for reuse. The records in flight do not fit the processor's caches. So the pool hands them out in the order of
// their addresses, which lets the processor load the next one ahead of time.
type pool struct {
	keep   int                  // maximum total size, in bytes, of the pooled buffers that exceed smallBuffer
	finish func(*record, error) // the produce callback of all records

	// Only the goroutine that calls get uses these fields.
	blocks  []*block
	current *block
	taken   uint64 // a bit for each record of current that get may hand out

	kept atomic.Int64 // current total size, in bytes, of the pooled buffers that exceed smallBuffer
	mu   sync.Mutex
	free []uint64 // for each block, a bit for each record that is neither in use nor taken
}

const blockSize = 64

type block [blockSize]record

// smallBuffer is the size of the buffer that is part of each record. With the default of kafka.max_buffered, a process has at most 16,384
// records, so these buffers total at most those 8 MiB.
const smallBuffer = 512

// get takes a record from the pool, which grows if it has none.
func (p *pool) get() *record {
	if p.taken == 0 {
		p.take()
	}
	r := &p.current[bits.TrailingZeros64(p.taken)]
	p.taken &= p.taken - 1
	if size := r.large(); size > 0 {
		p.kept.Add(-size)
	}
	return r
}

// first is get for a series of large values. It returns the first free record, so that the series reuses the few buffers that the pool keeps. With get,
// it would pass through a whole block, and most of its buffers would become garbage.
func (p *pool) first() *record {
	if p.taken != 0 {
		p.mu.Lock()
		p.free[p.current[0].index/blockSize] |= p.taken
		p.mu.Unlock()
		p.taken = 0
	}
	return p.get()
}

// take reserves the free records of the first block that has any.
func (p *pool) take() {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := slices.IndexFunc(p.free, func(free uint64) bool { return free != 0 })
	if n < 0 {
		n, p.blocks, p.free = len(p.blocks), append(p.blocks, new(block)), append(p.free, math.MaxUint64)
		for i := range blockSize {
			r := &p.blocks[n][i]
			r.index, r.bytes, r.promise = n*blockSize+i, r.small[:0], func(_ *kgo.Record, err error) { p.finish(r, err) }
		}
	}
	p.current, p.taken, p.free[n] = p.blocks[n], p.free[n], 0
}

// put returns a record to the pool. It drops the record's buffer if the pool's large buffers would exceed p.keep bytes. Otherwise every record would
// keep a buffer for the largest event that it ever carried.
func (p *pool) put(r *record) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.number.Store(0)
	if size := r.large(); size > 0 && p.kept.Add(size) > int64(p.keep) {
		p.kept.Add(-size)
		r.bytes, r.Record = r.small[:0], kgo.Record{}
		clear(r.headers[:]) // they refer to the buffer too
	}
	p.free[r.index/blockSize] |= 1 << (r.index % blockSize)
}

// large returns the capacity of the record's buffer if it exceeds smallBuffer, and 0 otherwise.
func (r *record) large() int64 {
	if size := cap(r.bytes); size > smallBuffer {
		return int64(size)
	}
	return 0
}

// oldest returns the record with the lowest number. Any goroutine may call it: a record gets its number when it is complete, and loses it under p.mu.
func (p *pool) oldest() pending {
	p.mu.Lock()
	defer p.mu.Unlock()
	var first *record
	for _, b := range p.blocks {
		for i := range b {
			n := b[i].number.Load()
			if n != 0 && (first == nil || n < first.number.Load()) {
				first = &b[i]
			}
		}
	}
	if first == nil {
		return pending{}
	}
	return pending{number: first.number.Load(), ref: first.ref(), committed: first.committed, isLetter: first.isLetter}
}

// leaveWindow frees the room of r. If r has failed, the sink must know that already.
func (r *record) leaveWindow() {
	if r.window == nil {
		return
	}
	r.window.used.Add(-int64(batchSize(&r.Record)))
	select {
	case r.window.freed <- struct{}{}:
	default:
	}
}
