package consume

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/internal/progress"
	"github.com/walferry/walferry/consume/subscribe"
)

const (
	metadataLimit = 4096 // Kafka's default for offset.metadata.max.bytes
	// noteMark stands between the progress and the engine's note in the metadata. The last commit of an assignment has no note.
	noteMark = ";walferry-running:"
)

// mark is a commit of one partition.
type mark struct {
	offset   int64
	metadata string
}

func (m mark) decode() (_ progress.Progress, note string) {
	metadata, note, _ := strings.Cut(m.metadata, noteMark)
	return progress.Decode(m.offset, metadata), note
}

// assignments has the partitions of this member, and says what may be committed. It does no I/O. Its lock comes before the engine's.
type assignments struct {
	consumer *Consumer
	room     chan struct{} // a partition that was full has room again
	breath   chan struct{} // the same, for the goroutine that polls
	saved    chan struct{} // the engine has asked for a commit, and may want the next one sooner

	mu  sync.Mutex
	all map[place]*assignment
}

func newAssignments(c *Consumer) *assignments {
	return &assignments{
		consumer: c, room: make(chan struct{}, 1), breath: make(chan struct{}, 1), saved: make(chan struct{}, 1), all: map[place]*assignment{},
	}
}

// assign begins a new assignment of a partition.
func (s *assignments) assign(ctx context.Context, at place, commit mark) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.all[at]; old != nil { // the client has fetched its offset again
		old.partition.Close()
	}
	found, note := commit.decode()
	a := &assignment{consumer: s.consumer, cursor: progress.From(found), committed: mark{offset: -1}, fresh: note != "", end: -1}
	a.tier, a.own = s.consumer.tiers[at.topic]
	given := engine.Assignment[*kgo.Record]{Topic: at.topic, Partition: at.partition, Source: a, Left: note, Tier: a.tier}
	if a.own { // each of these records has a delay and an origin to check
		given.Admit = func(r *kgo.Record) error { return a.admit(ctx, r) }
	}
	a.partition = s.consumer.engine.Assign(ctx, given)
	s.all[at] = a
}

// begin notes where an assignment without a commit starts, so that the next commit says it even if no record arrives.
func (s *assignments) begin(at place, offset int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a := s.all[at]; a != nil {
		a.cursor, a.fresh = progress.From(progress.Decode(offset, "")), true
	}
}

// receive takes records of one fetch, in the order of their offsets. It never blocks.
func (s *assignments) receive(at place, records []*kgo.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.all[at]
	if a == nil || len(records) == 0 || a.partition.Stopping() {
		return
	}
	if records[0].Offset < a.cursor.Next { // the brokers have lost the end of the partition, and the user's options say to continue
		a.cursor.Rewind(records[0].Offset, records[0].LeaderEpoch)
		a.partition.Rewind()
	}
	a.partition.Receive(records, a.accept)
}

// stop is [engine.Engine.Stop] for the partitions at these places.
func (s *assignments) stop(places []place, cause error, patience time.Duration) (running int) {
	var stopping []*engine.Partition[*kgo.Record]
	s.mu.Lock()
	for _, at := range places {
		if a := s.all[at]; a != nil {
			stopping = append(stopping, a.partition)
		}
	}
	s.mu.Unlock()
	deadline := engine.After(patience)
	if patience > 0 {
		s.closeGaps(places, deadline)
	}
	return s.consumer.engine.Stop(stopping, cause, deadline)
}

// closeGaps lets the workers go on until the metadata of a commit has room for all that is finished, so that nothing is handled twice.
func (s *assignments) closeGaps(places []place, deadline <-chan struct{}) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for slices.ContainsFunc(places, s.overflows) {
		select {
		case <-deadline:
			return
		case <-tick.C:
		}
	}
}

// overflows reports whether the progress of a partition is too long for the metadata, and workers can shorten it.
func (s *assignments) overflows(at place) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.all[at]
	if a == nil {
		return false
	}
	now, _ := a.progress()
	_, complete := now.Encode(metadataLimit)
	status := a.partition.Status()
	return !complete && status.Unfinished > status.Waiting
}

// forget ends the assignments. What their handlers still return counts for nothing.
func (s *assignments) forget(places []place) (ended []place) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, at := range places {
		if a := s.all[at]; a != nil && a.partition.Stopping() {
			a.partition.Close()
			delete(s.all, at)
			ended = append(ended, at)
		}
	}
	return ended
}

func (s *assignments) places() []place {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.all))
}

// full returns the partitions that should be paused.
func (s *assignments) full() map[place]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	full := map[place]bool{}
	for at, a := range s.all {
		if a.partition.Full() {
			full[at] = true
		}
	}
	return full
}

// commits returns what is new since the last commit.
func (s *assignments) commits(places []place, limit int) map[place]mark {
	s.mu.Lock()
	defer s.mu.Unlock()
	marks := map[place]mark{}
	for _, at := range places {
		a := s.all[at]
		if a == nil {
			continue
		}
		now, ok := a.progress()
		note := noteMark + a.partition.Note()
		if a.partition.Stopping() || len(note) > limit/4 { // with little room, the progress matters more
			note = ""
		}
		metadata, _ := now.Encode(limit - len(note))
		if m := (mark{now.Offset, metadata + note}); ok && m != a.committed {
			marks[at] = m
		}
	}
	return marks
}

func (s *assignments) committed(at place, m mark) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a := s.all[at]; a != nil {
		a.committed = m
	}
}

// ends notes where the partitions end. For the others it becomes unknown.
func (s *assignments) ends(ends listed) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for at, a := range s.all {
		a.end = -1
		if end, ok := ends[at]; ok {
			a.end = end.Offset
		}
	}
}

func (s *assignments) status() (all []subscribe.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range s.all {
		status := a.partition.Status()
		now, _ := a.progress()
		if a.cursor.Next >= 0 {
			status.Frontier = now.Offset
		}
		if next := max(a.cursor.Next, a.cursor.Found.Until); a.end == 0 || a.end > 0 && next >= 0 {
			status.Lag = max(a.end-max(next, 0), 0) + int64(status.Unfinished+len(a.cursor.Found.Open))
		}
		all = append(all, status)
	}
	slices.SortFunc(all, func(a, b subscribe.Status) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all
}
