package natsbroker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/lib/wait"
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
	Count int // of the messages in a batch
}

// maxUsual limits the streams whose answers are read quickly.
const maxUsual = 256

// answerParser reads answers. One that differs from an earlier one only in the sequence at its end needs no allocation.
type answerParser struct {
	usual map[string]answer // by the text before the sequence
}

func (p *answerParser) parse(data []byte) answer {
	head, tail, _ := bytes.Cut(data, []byte(`,"seq":`))
	digits, closed := bytes.CutSuffix(bytes.TrimLeft(tail, " "), []byte("}"))
	sequence, err := strconv.ParseUint(string(digits), 10, 64)
	plain := closed && err == nil
	if a, ok := p.usual[string(head)]; ok && plain {
		a.Sequence = sequence
		return a
	}
	parsed := new(answer)
	err = json.Unmarshal(data, parsed) // another subscriber may reply with anything
	if err == nil && plain && parsed.Error == nil && len(p.usual) < maxUsual {
		if p.usual == nil {
			p.usual = map[string]answer{}
		}
		p.usual[string(head)] = *parsed
	}
	return *parsed
}

// answered handles a reply. The client calls it serially.
func (l *link) answered(reply *nats.Msg) {
	a := l.answers.parse(reply.Data)
	unheard := len(reply.Data) == 0 && reply.Header.Get("Status") == "503" // no responders: the stream has no leader, or there is none
	foreign := !unheard && a.Error == nil && (a.Sequence == 0 || a.Stream == "")
	switch m := l.take(reply.Subject, foreign); {
	case m == nil:
	case m.Data.batch != nil:
		l.batchAnswered(m, a)
	case a.Error != nil:
		l.refused(m, cmp.Or(a.Stream, m.Data.target.name()), a.Error)
	case unheard:
		l.out.Again(m, backOff(m), l.whyUnanswered(m, m.Tries > 6, "has no leader"))
	default:
		l.accepted(m, a)
	}
}

// accepted handles an acknowledgement. It may come from another stream than expected, if the subject is mapped or has moved.
func (l *link) accepted(m *message, a answer) {
	t, floor := m.Data.target, m.Data.floor
	l.targets.went(t.name(), a.Stream)
	trusted := t.name() == a.Stream
	if !trusted {
		t, floor = m.Data.known.named(a.Stream), 0
		trusted = t != nil && t.refuses(anySubject) == ""
		t.use(anySubject)
	}
	if !trusted || a.Duplicate || !t.noted.Load() {
		l.doubts <- doubt{m, a} // there is room for all that are sent
		return
	}
	l.acknowledge(m, t, floor, a.Sequence)
}

// acknowledge ends a message that a stream has stored. See lossWatch.stored for floor.
func (l *link) acknowledge(m *message, t *target, floor, sequence uint64) {
	if l.losses.reveals(t.end, floor, sequence) {
		// A later review would report the cause as a second loss, and so undo a repair that has followed the first.
		if err := l.targets.lookIfReplaced(l.alive, t); err != nil {
			l.end(err)
		}
	}
	l.losses.stored(t.end, floor, sequence, m.Data.id())
	m.Data.batch, m.Data.known = nil, nil
	l.out.Ack(m, int64(sequence))
}

// whyUnanswered returns the reason to wait for a message that no stream has answered.
func (l *link) whyUnanswered(m *message, long bool, symptom string) string {
	t, subject := l.targets.likely(m.Topic)
	switch {
	case t == nil:
		return fmt.Sprintf("no stream takes subject %s: run `walferry init`, or add the subject to a stream", m.Topic)
	case m.Data.foreign:
		return fmt.Sprintf("a subscriber of %s replies, but stream %s does not: start a majority of its servers", m.Topic, t.Config.Name)
	case subject == anySubject:
		return lasting(long, fmt.Sprintf("no stream takes subject %s, unless it is mapped to stream %s, which then %s", m.Topic, t.Config.Name, symptom))
	}
	return lasting(long, fmt.Sprintf("stream %s %s: start a majority of its servers, and check that no mapping leads its subjects away", t.Config.Name, symptom))
}

// lasting returns why if a condition has lasted longer than an election does.
func lasting(long bool, why string) string {
	if long {
		return why
	}
	return ""
}

func (l *link) refused(m *message, stream string, refusal *jetstream.APIError) {
	switch code := refusal.ErrorCode; {
	case code == codeNotStored, code == codeAccountFull, code == codeServerFull:
		l.out.Again(m, backOff(m), fmt.Sprintf("stream %s is full (%s): %s", stream, refusal.Description, howToMakeRoom(stream, refusal, m.Data.known.named(stream))))
	case passes(refusal):
		l.out.Again(m, backOff(m), lasting(m.Tries > 6, fmt.Sprintf("stream %s answers: %s", stream, refusal.Description)))
	default:
		if code == jetstream.JSErrCodeStreamMessageExceedsMaximum && stream != m.Data.target.name() {
			l.refusals.add(m.Topic, stream)
		}
		l.out.Fail(m, explain(fmt.Errorf("stream %s: %w", stream, refusal)))
	}
}

// howToMakeRoom says what helps against a refusal for lack of room. t is nil if the stream is unknown.
func howToMakeRoom(stream string, refusal *jetstream.APIError, t *target) string {
	var raise string
	switch {
	case refusal.ErrorCode == codeAccountFull:
		raise = "raise the account's limit for storage"
	case refusal.ErrorCode == codeServerFull:
		raise = "raise the servers' max_file_store"
	case strings.Contains(refusal.Description, "maximum bytes"):
		raise = fmt.Sprintf("raise its limit with `nats stream edit %s --max-bytes SIZE`, which the account and the servers must have room for", stream)
	case strings.Contains(refusal.Description, "maximum messages"):
		raise = fmt.Sprintf("raise its limit with `nats stream edit %s`", stream)
	default:
		return "see the log of its servers, and check their disks"
	}
	if t != nil && t.Config.Retention != jetstream.LimitsPolicy {
		return raise + ", or let its consumers catch up"
	}
	return fmt.Sprintf("%s. Consuming frees nothing, but `nats stream purge %s --seq SEQUENCE` deletes the messages before a sequence: "+
		"choose one that all consumers have passed", raise, stream)
}

// expire sends messages again that got no answer, until the connection ends. If the first try is stored after all, the id drops the later of the two.
// It cannot overtake a message of its key: those before it are stored, and those after it wait. A late batch is refused as soon as its first
// message is stored.
func (l *link) expire() {
	for {
		select {
		case <-l.alive.Done():
			l.out.Abort(context.Cause(l.alive))
			return
		case <-wait.Next(firstTry / 8):
		}
		for _, m := range l.overdue(time.Now()) {
			if m.Data.batch != nil {
				l.out.Split(m.Data.batch)
				continue
			}
			m.Data.silences++
			l.out.Again(m, 0, l.whyUnanswered(m, m.Data.silences > 2, "does not answer"))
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
