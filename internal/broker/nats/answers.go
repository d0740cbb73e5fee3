package nats

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// lastTry is the longest wait for the answer to a message. The wait doubles from firstTry, so that a slow server is not flooded.
	lastTry  = 32 * time.Second
	maxPause = 2 * time.Second
)

// backOff returns the pause before the next try of a message that was refused.
func backOff(m *message) time.Duration { return min(retryPause<<min(m.Tries-1, 5), maxPause) }

// answer is JetStream's answer to a message.
type answer struct {
	jetstream.PubAck
	Error *jetstream.APIError
}

// parseAnswer reads an answer. The usual one of the expected stream, which begins with usual, needs no allocation.
func parseAnswer(data []byte, usual, stream string) (a answer) {
	if len(data) > len(usual) && string(data[:len(usual)]) == usual && data[len(data)-1] == '}' {
		digits := bytes.TrimLeft(data[len(usual):len(data)-1], " ")
		if n, err := strconv.ParseUint(string(digits), 10, 64); err == nil {
			return answer{PubAck: jetstream.PubAck{Stream: stream, Sequence: n}}
		}
	}
	parsed := new(answer)
	_ = json.Unmarshal(data, parsed) // another subscriber may reply with anything
	return *parsed
}

// answered handles a reply. The client calls it serially.
func (l *link) answered(reply *nats.Msg) {
	m := l.take(reply.Subject)
	if m == nil {
		return
	}
	t := m.Data.target
	switch a := parseAnswer(reply.Data, t.usualAnswer, t.Config.Name); {
	case a.Error != nil:
		l.refused(m, a.Error)
	case len(reply.Data) == 0 && reply.Header.Get("Status") == "503": // no responders: the stream has no leader, or is gone
		l.targets.forget(m.Topic)
		l.out.Again(m, backOff(m), lasting(m.Tries > 6, fmt.Sprintf("stream %s has no leader: start a majority of its servers", t.Config.Name)))
	case a.Sequence == 0:
		l.out.Again(m, backOff(m), fmt.Sprintf("a subscriber of %s replies before stream %s does: stop it", m.Topic, t.Config.Name))
	case a.Stream != t.Config.Name: // it may keep nothing, so it is looked at first
		l.targets.forget(m.Topic)
		l.out.Again(m, backOff(m), "")
	case a.Duplicate:
		l.doubts <- doubt{m, a.Sequence} // there is room for all that are sent
	default:
		l.losses.stored(t.end, m.Data.floor, a.Sequence, m.Data.fields[0].value)
		l.out.Ack(m, int64(a.Sequence))
	}
}

// lasting returns why if a condition has lasted longer than an election does.
func lasting(long bool, why string) string {
	if long {
		return why
	}
	return ""
}

func (l *link) refused(m *message, refusal *jetstream.APIError) {
	stream := m.Data.target.Config.Name
	switch code := refusal.ErrorCode; {
	case code == codeNotStored, code == codeAccountFull, code == codeServerFull:
		l.out.Again(m, backOff(m), fmt.Sprintf("stream %s is full (%s): raise its limits or those of its account and server, or let messages expire or be consumed",
			stream, refusal.Description))
	case passes(refusal):
		l.out.Again(m, backOff(m), lasting(m.Tries > 6, fmt.Sprintf("stream %s answers: %s", stream, refusal.Description)))
	default:
		l.out.Fail(m, explain(fmt.Errorf("stream %s: %w", stream, refusal)))
	}
}

// expire sends messages again that got no answer, until the connection ends. If the first try is stored after all, the id drops the later of the two.
// It cannot overtake a message of its key: those before it are stored, and those after it wait.
func (l *link) expire() {
	ticker := time.NewTicker(firstTry / 8)
	defer ticker.Stop()
	for {
		select {
		case <-l.alive.Done():
			l.out.Abort(context.Cause(l.alive))
			return
		case <-ticker.C:
		}
		for _, m := range l.overdue(time.Now()) {
			m.Data.silences++
			l.targets.forget(m.Topic)
			l.out.Again(m, 0, lasting(m.Data.silences > 2, fmt.Sprintf("stream %s does not answer: start a majority of its servers", m.Data.target.Config.Name)))
		}
	}
}

func (l *link) overdue(now time.Time) (all []*message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for try, m := range l.waiting {
		if now.After(m.Data.due) {
			all = append(all, m)
			delete(l.waiting, try)
		}
	}
	return all
}

// doubt is a message that a stream has dropped, because it remembers its id at a sequence.
type doubt struct {
	*message
	sequence uint64
}

// verifiers is how many duplicates are looked up at a time. After a crash, the events of about a second are duplicates.
const verifiers = 16

func (l *link) settleDoubts() {
	for {
		select {
		case d := <-l.doubts:
			l.verify(d.message, d.sequence)
		case <-l.alive.Done():
			return
		}
	}
}

// verify acknowledges a duplicate if its stream has the first message, or may have handed it to its consumers. Otherwise that one was purged or
// never stored, and the message is sent with its next id, which is again the same after a crash.
func (l *link) verify(m *message, sequence uint64) {
	t, id := m.Data.target, &m.Data.fields[0].value
	first, err := l.get(l.alive, t.Config.Name, query{Sequence: sequence})
	switch {
	case err != nil:
		l.end(err)
	case first == nil && t.Config.Retention != jetstream.LimitsPolicy, first != nil && first.Header.Get(jetstream.MsgIDHeader) == *id:
		l.losses.stored(t.end, 0, sequence, *id)
		l.out.Ack(m, int64(sequence))
	default:
		*id += "+"
		l.out.Again(m, 0, "")
	}
}
