package natsbroker

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// doubt is an answer that cannot be taken as it is: the stream has dropped the message as a duplicate, or the sink has not checked the stream.
type doubt struct {
	*message
	answer answer
}

// unchecked begins the id of a message whose subject no stream is known to take. A new stream without consumers may drop such a message and
// remember its id, which a later sink must not take for that of a consumed one.
const unchecked = "?"

// verifiers is how many doubts are settled at a time. After a crash, the events of about a second are duplicates.
const verifiers = 16

func (l *link) settleDoubts() {
	for {
		select {
		case d := <-l.doubts:
			if err := l.verify(d.message, d.answer); err != nil {
				l.end(err)
			}
		case <-l.alive.Done():
			return
		}
	}
}

// verify acknowledges a message if its stream has it, or may have handed it to its consumers. Otherwise it was purged or never stored, and is sent
// with its next id, which is again the same after a crash.
func (l *link) verify(m *message, a answer) error {
	t, err := l.targets.named(l.alive, a.Stream)
	if err != nil {
		return err
	}
	if t == nil {
		m.Data.via = a.Stream
		l.out.Again(m, backOff(m), "")
		return nil
	}
	if err := l.note(l.alive, t); err != nil {
		return err
	}
	retention := t.Config.Retention
	if !a.Duplicate && retention != jetstream.InterestPolicy {
		l.acknowledge(m, t, 0, a.Sequence)
		return nil
	}
	first, err := l.get(l.alive, a.Stream, query{Sequence: a.Sequence})
	if err != nil {
		return err
	}
	checked := m.Data.target.name() == a.Stream && t.takes(m.Topic) && !strings.HasPrefix(m.Data.id(), unchecked) // it had a consumer before the message was sent
	consumed := first == nil && (retention == jetstream.WorkQueuePolicy || retention == jetstream.InterestPolicy && checked)
	if !consumed && !hasID(first, m.Data.id()) {
		m.Data.fields[0].value += "+"
		if !t.takes(m.Topic) {
			m.Data.via = a.Stream
		}
		l.out.Again(m, 0, "")
		return nil
	}
	if retention == jetstream.LimitsPolicy && (m.Data.repeats || first.Header.Get(headerBatchID) != "") {
		l.recall(t, m.Data.id(), a.Sequence)
	}
	l.acknowledge(m, t, 0, a.Sequence)
	return nil
}

// The limits of one call of recall, and of what all calls keep.
const (
	recallMessages, recallBytes = 4096, 16 << 20
	maxRecalled                 = 8 * recallMessages
	recalledFor                 = 10 * time.Second
)

// recalled has the ids of messages that were just seen in their streams.
type recalled struct {
	reading sync.Mutex // one read at a time: it also finds the messages of other keys

	mu   sync.Mutex
	byID map[string]sighting
}

type sighting struct {
	target   *target
	sequence uint64
	at       time.Time
}

// recall reads the ids that follow a duplicate, so that their events are acknowledged without being sent. Batches store far more in a second
// than could be repeated one at a time before the stream forgets the ids.
func (l *link) recall(t *target, id string, sequence uint64) {
	l.recalled.reading.Lock()
	defer l.recalled.reading.Unlock()
	if l.recalled.has(id) {
		return
	}
	ctx, cancel := context.WithTimeout(l.alive, 2*firstTry)
	defer cancel()
	size := 0
	// After an error, the remaining events are sent.
	_ = l.Scan(ctx, t.StreamInfo, Span{Filter: ">", From: sequence + 1, To: sequence + recallMessages}, func(m *Message) error {
		l.recalled.add(m.Header.Get(jetstream.MsgIDHeader), sighting{t, m.Sequence, time.Now()})
		size += len(m.Data)
		if size > recallBytes {
			return errFound
		}
		return nil
	})
}

func (r *recalled) add(id string, s sighting) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byID == nil || len(r.byID) >= maxRecalled {
		r.byID = map[string]sighting{}
	}
	r.byID[strings.Clone(id)] = s // without the other headers
}

func (r *recalled) find(id string) (s sighting, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s, ok = r.byID[id]
	return s, ok && time.Since(s.at) < recalledFor
}

func (r *recalled) has(id string) bool {
	_, ok := r.find(id)
	return ok
}
