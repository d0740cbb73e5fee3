package consume

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"
)

// Status says how far a partition is.
type Status struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`

	Frontier   int64 `json:"frontier"`   // every record before this offset is finished. -1: nothing was received yet
	Highest    int64 `json:"highest"`    // the highest offset that is finished. -1: none since the assignment
	Unfinished int   `json:"unfinished"` // records in memory
	Waiting    int   `json:"waiting"`    // those of them whose key waits for another attempt
	Paused     bool  `json:"paused"`     // no more records are fetched, because the limits are reached

	// Lag is how many records are not finished, in memory or in Kafka. Those in Kafka are counted by offsets, which may have gaps, and
	// every two seconds. -1: unknown.
	Lag int64 `json:"lag"`

	// Blocking is the record at the frontier, nil if everything received is finished. If it is old, it keeps the committed offset back.
	Blocking *Blocking `json:"blocking,omitempty"`
}

// Blocking is a record that is not finished.
type Blocking struct {
	Key      string    `json:"key,omitempty"` // its [KeyHash]; empty: the record has no key
	Offset   int64     `json:"offset"`
	Since    time.Time `json:"since"`           // when the consumer received it
	Failures int       `json:"failures"`        // 0: it waits for a worker or for something unavailable, or the handler has not returned
	Error    string    `json:"error,omitempty"` // of the last attempt
}

// KeyHash names a key in a [Status], because the key itself may be confidential. `printf %s KEY | sha256sum | cut -c 1-16` prints it too.
func KeyHash(key []byte) string {
	sum := sha256.Sum256(key)
	return hex.EncodeToString(sum[:8])
}

// Status returns all partitions that the consumer has, ordered by topic and number.
func (c *Consumer) Status() []Status { return c.engine.status() }

func (e *engine) status() (all []Status) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for at, p := range e.partitions {
		s := Status{Topic: at.topic, Partition: at.partition, Frontier: -1, Highest: p.highest, Paused: p.full}
		s.Unfinished, s.Waiting = p.active.records+p.waiting.records, p.waiting.records
		if now, ok := p.progress(); ok && p.next >= 0 {
			s.Frontier = now.offset
		}
		s.Lag = p.lag()
		for _, it := range p.items {
			if !it.done.Load() {
				s.Blocking = p.blocking(it)
				break
			}
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b Status) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all
}

func (p *partition) lag() int64 {
	next := max(p.next, p.found.until)
	if p.end < 0 || next < 0 && p.end > 0 {
		return -1
	}
	return max(p.end-max(next, 0), 0) + int64(p.active.records+p.waiting.records+len(p.found.open))
}

func (p *partition) blocking(it *item) *Blocking {
	b := &Blocking{Offset: it.offset, Since: time.Unix(0, it.since)}
	if it.lane.keyed {
		b.Key = KeyHash(it.lane.key)
	}
	if s := it.lane.setback; s != nil && it.lane.first == it {
		b.Failures, b.Error = s.failures, s.err.Error()
	}
	return b
}

func (e *engine) places() (all []place) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for at := range e.partitions {
		all = append(all, at)
	}
	return all
}

// full returns the partitions that should be paused.
func (e *engine) full() map[place]bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	full := map[place]bool{}
	for at, p := range e.partitions {
		if p.full {
			full[at] = true
		}
	}
	return full
}

// mark is a commit of one partition.
type mark struct {
	offset   int64
	metadata string
}

// commits returns what is new since the last commit.
func (e *engine) commits(places []place, limit int) map[place]mark {
	e.mu.Lock()
	defer e.mu.Unlock()
	marks := map[place]mark{}
	for _, at := range places {
		p := e.partitions[at]
		if p == nil {
			continue
		}
		if now, ok := p.progress(); ok {
			metadata, _ := now.encode(limit)
			if m := (mark{now.offset, metadata}); m != p.committed {
				marks[at] = m
			}
		}
	}
	return marks
}

func (e *engine) committed(at place, m mark) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p := e.partitions[at]; p != nil {
		p.committed = m
	}
}
