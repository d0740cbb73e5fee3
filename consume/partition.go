package consume

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// place is a partition's name.
type place struct {
	topic     string
	partition int32
}

// item is a record that has been received, until it is finished and the frontier has passed it.
type item struct {
	lane   *lane // nil when finished, like record
	record *kgo.Record
	offset int64
	since  time.Time   // when it was received
	done   atomic.Bool // set by the worker, before it takes the engine's lock
	taken  bool        // a worker has it
	copied bool        // the record has memory of its own
}

// lane has the records of one key, in order. At most one worker has it at a time.
type lane struct {
	partition *partition
	key       string // empty for records without a key, which have a lane each
	keyed     bool
	queue     []*item
	one       [1]*item // memory for a queue of one
	failures  int      // of the first record in the queue
	verdict   *verdict // that record is to become a dead letter
	err       error    // of its last failure
}

// load is where the records of the lane count.
func (l *lane) load() *load {
	if l.failures > 0 {
		return &l.partition.waiting
	}
	return &l.partition.active
}

// load is how many records a partition holds in memory, and their bytes.
type load struct{ records, bytes int }

func (l *load) add(r *kgo.Record, sign int) {
	l.records += sign
	l.bytes += sign * size(r)
}

func size(r *kgo.Record) int {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}

// partition is one assignment of a partition. If the partition comes back later, it gets a new one, so that late results of old handlers
// change nothing. All methods need the engine's lock.
type partition struct {
	place
	ctx    context.Context // of handlers
	cancel context.CancelCauseFunc

	found     progress // of the commit that the assignment started from; records take their offsets out of open when they arrive
	next      int64    // the offset after the last received record; -1: none was received
	epoch     int32    // see progress
	highest   int64    // the highest finished offset; -1: none
	items     []*item  // in the order of their offsets. Finished ones may be among them
	blank     []item   // for the next records
	committed mark     // the last commit

	lanes   map[string]*lane
	active  load // records that can be handled now
	waiting load // records of keys that wait for another attempt
	full    bool
	volume  int // bytes received since the last copyOld

	running  int // lanes that a worker has
	stopping atomic.Bool
	idle     chan struct{} // closed when it is stopping and nothing is running
}

func newPartition(ctx context.Context, at place, found progress) *partition {
	p := &partition{place: at, found: found, epoch: found.epoch, next: -1, highest: -1, lanes: map[string]*lane{}, idle: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancelCause(ctx)
	return p
}

// receive notes a record, and returns nil if no handler needs it. Offsets may have gaps, of compaction and transactions.
func (p *partition) receive(r *kgo.Record, now time.Time) *item {
	if r.Offset < p.next { // the brokers have lost the end of the partition, and the user's options say to continue
		p.items, p.found, p.highest = nil, progress{offset: r.Offset, until: r.Offset, epoch: r.LeaderEpoch}, -1
	}
	if r.LeaderEpoch > p.found.epoch { // the brokers have lost records, so what the commit says of these offsets is void
		p.found.until, p.found.open = min(p.found.until, r.Offset), nil
	}
	p.next, p.epoch = r.Offset+1, max(p.epoch, r.LeaderEpoch)
	if r.Offset < p.found.until {
		for len(p.found.open) > 0 && p.found.open[0] < r.Offset { // deleted since
			p.found.open = p.found.open[1:]
		}
		if len(p.found.open) == 0 || p.found.open[0] != r.Offset {
			return nil
		}
		p.found.open = p.found.open[1:]
	}
	// The commit must pass the marker that ends a transaction. Otherwise it is out of range once retention has emptied a quiet partition.
	if r.Attrs.IsControl() {
		return nil
	}
	if len(p.blank) == 0 {
		p.blank = make([]item, 16) // fewer allocations; few enough that one stuck record does not keep many alive
	}
	it := &p.blank[0]
	p.blank = p.blank[1:]
	it.record, it.offset, it.since = r, r.Offset, now
	p.items = append(p.items, it)
	return it
}

// prune removes finished items: those at the front always, the others when they are the majority.
func (p *partition) prune() {
	finished := func(it *item) bool {
		if it.done.Load() {
			p.highest = max(p.highest, it.offset)
			return true
		}
		return false
	}
	for len(p.items) > 0 && finished(p.items[0]) {
		p.items[0] = nil
		p.items = p.items[1:]
	}
	if len(p.items) > 2*(p.active.records+p.waiting.records)+64 {
		p.items = slices.DeleteFunc(p.items, finished)
	}
}

// progress returns what may be committed. It is false if nothing was received: then there is nothing new to say.
func (p *partition) progress() (progress, bool) {
	if p.next < 0 {
		return progress{}, false
	}
	p.prune()
	var open []int64
	for _, it := range p.items {
		if it.done.Load() {
			p.highest = max(p.highest, it.offset)
		} else {
			open = append(open, it.offset)
		}
	}
	open = append(open, p.found.open...)
	if len(open) == 0 {
		end := max(p.next, p.found.until)
		return progress{offset: end, until: end, epoch: p.epoch}, true
	}
	now := progress{offset: open[0], until: max(open[0], p.highest+1, p.found.until), epoch: p.epoch}
	n, _ := slices.BinarySearch(open, now.until)
	now.open = open[:n]
	return now, true
}

// copyOld gives records that have been here for a while memory of their own. The client decodes a batch into one piece of memory, so one
// record would keep up to a megabyte of finished ones alive.
func (p *partition) copyOld() {
	p.volume = 0
	p.prune()
	for _, it := range p.items {
		if it.taken || it.copied || it.done.Load() {
			continue
		}
		r := *it.record
		r.Key, r.Value, r.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
		for i := range r.Headers {
			r.Headers[i].Value = bytes.Clone(r.Headers[i].Value)
		}
		it.record, it.copied = &r, true
	}
}

// measure sets full. Records that wait and records that can be handled have half of the room each, so that keys that fail do not take
// what the others need, until their own half is full.
func (p *partition) measure(records, bytes int) {
	share := 2
	if p.full {
		share = 4 // it stays full until there is room for a fetch
	}
	over := func(l load) bool { return l.records >= max(records/share, 1) || l.bytes >= max(bytes/share, 1) }
	p.full = over(p.active) || over(p.waiting)
}
