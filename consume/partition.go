package consume

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// place is a partition's name.
type place struct {
	topic     string
	partition int32
}

// partition is one assignment of a partition. If the partition comes back later, it gets a new one, so that late results of old handlers
// change nothing. All methods need the engine's lock.
type partition struct {
	place
	ctx    context.Context // of handlers
	cancel context.CancelCauseFunc
	own    bool // of a retry topic or the replay topic
	tier   int  // see Config.tiers

	found     progress // of the commit that the assignment started from; records take their offsets out of open when they arrive
	next      int64    // the offset after the last received record; -1: none was received
	epoch     int32    // see progress
	highest   int64    // the highest finished offset; -1: none
	items     []*item  // in the order of their offsets. Finished ones may be among them
	blank     []item   // for the next records
	committed mark     // the last commit
	fresh     bool     // found is where the group begins, and comes from no commit
	end       int64    // of the partition in Kafka; -1: unknown

	index   index
	spare   *lane // empty lanes
	ready   queue // lanes that no worker has, with a record that can be handled
	listed  bool  // in engine.ready
	stalled int   // lanes that wait for something unavailable
	active  load  // records that can be handled now
	waiting load  // records of keys that wait for another attempt
	full    bool
	volume  int   // bytes received since the last copyOld
	aged    int64 // next, at the last copyOld

	running  int // workers that have lanes of it
	stopping atomic.Bool
	idle     chan struct{} // closed when it is stopping and nothing is running
}

func newPartition(ctx context.Context, at place, found progress) *partition {
	p := &partition{place: at, found: found, epoch: found.epoch, next: -1, highest: -1, end: -1, committed: mark{offset: -1}}
	p.index.buckets, p.idle = make([]*lane, 1), make(chan struct{})
	p.ctx, p.cancel = context.WithCancelCause(ctx)
	return p
}

// receive notes a record, and returns nil if no handler needs it. Offsets may have gaps, of compaction and transactions.
func (p *partition) receive(r *kgo.Record) *item {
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
	it := &p.blank[len(p.blank)-1]
	p.blank = p.blank[:len(p.blank)-1]
	it.record, it.offset = r, r.Offset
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
	n := 0
	for n < len(p.items) && finished(p.items[n]) {
		n++
	}
	clear(p.items[:n])
	p.items = p.items[n:]
	if len(p.items) > 2*(p.active.records+p.waiting.records)+64 {
		p.items = slices.DeleteFunc(p.items, finished)
	}
}

// progress returns what may be committed. It is false if there is nothing new to say.
func (p *partition) progress() (progress, bool) {
	if p.next < 0 {
		return p.found, p.fresh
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
		if it.offset >= p.aged || it.taken || it.copied || it.done.Load() {
			continue
		}
		it.record, it.copied = clone(it.record), true
	}
	p.aged = p.next
}

// view returns a record as handlers see it. It needs no lock.
func (p *partition) view(r *kgo.Record) *kgo.Record {
	if p.own {
		return original(r)
	}
	return r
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
