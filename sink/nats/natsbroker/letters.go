package natsbroker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route"
)

// replayMark names the last dead letter that a replay has sent. The time tells it from the messages of a stream that was created again.
type replayMark struct {
	Sequence uint64    `json:"sequence"`
	Time     time.Time `json:"time"`
}

func (m replayMark) covers(letter *Message) bool {
	return letter.Sequence <= m.Sequence && !letter.Time.After(m.Time)
}

// replaysOf returns what begins the subjects of a group's stream of replayed letters.
func replaysOf(group string) string { return "__walferry.groups." + escapeGroup(group) }

func describeLetter(letter *Message) broker.Letter {
	var decoded route.Message
	decodeMessage(&decoded, letter, false)
	return broker.Letter{
		Time:    letter.Time.UTC(),
		By:      letter.Header.Get(broker.LetterGroup),
		Origin:  originOf(letter),
		ID:      string(decoded.ID()),
		Reason:  letter.Header.Get(broker.LetterError),
		Omitted: letter.Header.Get(broker.LetterOmitted) != "",
	}
}

// escapeGroup returns a group's name as consume/natsjs has it in subjects.
func escapeGroup(group string) string {
	var name []byte
	for _, c := range []byte(group) {
		name = appendByte(name, c, 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_')
	}
	return strings.ReplaceAll(string(name), "%", "=")
}

func originOf(letter *Message) string {
	return fmt.Sprintf("%s@%d", letter.Header.Get(broker.LetterTopic), offsetOf(letter))
}

func offsetOf(letter *Message) uint64 {
	offset, _ := strconv.ParseUint(letter.Header.Get(broker.LetterOffset), 10, 64)
	return offset
}

// letters is the subject of consumers' dead letters.
type letters struct {
	*Conn
	subject string
	stream  *jetstream.StreamInfo
}

// streamOf returns nil if no stream takes the subject.
func (l *letters) streamOf(ctx context.Context, subject string) (*jetstream.StreamInfo, error) {
	all, err := l.streams(ctx, subject)
	if len(all) == 0 {
		return nil, err
	}
	return all[0], nil
}

// each visits the letters that the stream had when it was opened.
func (l *letters) each(ctx context.Context, visit func(*Message) error) error {
	return l.Scan(ctx, l.stream, Span{Filter: l.subject, To: max(l.stream.State.LastSeq, 1)}, func(m *Message) error {
		if m.Header.Get(broker.LetterGroup) == "" {
			return nil
		}
		return visit(m)
	})
}

// deletedAfter returns the most messages that the stream can have deleted after a mark. Their subjects are unknown.
func (l *letters) deletedAfter(mark replayMark) int64 {
	from := max(l.stream.Config.FirstSeq, 1)
	if mark.Time.After(l.stream.Created) {
		from = mark.Sequence + 1
	}
	state := l.stream.State
	atStart := max(int64(state.FirstSeq)-int64(from), 0)
	sinceMark := max(int64(state.LastSeq+1)-int64(from), 0)
	return min(atStart+int64(state.NumDeleted), sinceMark)
}

func (l *letters) markSubject(group string) string {
	return replaysOf(group) + ".replayed." + l.subject
}

// lastMark returns the stream of a group's replayed letters, and its last mark. Both are zero if nothing was replayed.
func (l *letters) lastMark(ctx context.Context, group string) (stream *jetstream.StreamInfo, mark replayMark, err error) {
	if stream, err = l.streamOf(ctx, replaysOf(group)+".replay"); stream == nil {
		return nil, mark, err
	}
	m, err := l.Last(ctx, stream.Config.Name, l.markSubject(group))
	if m != nil && json.Unmarshal(m.Data, &mark) != nil {
		mark = replayMark{} // all letters are sent again
	}
	return stream, mark, err
}

// send copies a letter to result.Topic, and counts it.
func (l *letters) send(ctx context.Context, sequence uint64, result *broker.Replayed, expired func(broker.Letter)) error {
	letter, err := l.get(ctx, l.stream.Config.Name, query{Sequence: sequence})
	if err != nil {
		return err
	}
	if letter == nil {
		return hint.Errorf("run the command again", "stream %s has deleted the dead letter %d during the replay", l.stream.Config.Name, sequence)
	}
	if letter.Header.Get(broker.LetterOmitted) != "" {
		original, err := l.original(ctx, letter)
		if err != nil {
			return err
		}
		if original == nil {
			result.Expired++
			expired(describeLetter(letter))
			return nil
		}
		letter.Data = original.Data
		letter.Header.Del(broker.LetterOmitted)
	}
	switch _, err := l.Put(ctx, result.Topic, letter.Header, letter.Data); {
	case errors.Is(err, nats.ErrMaxPayload):
		return hint.Errorf("raise max_payload of the servers by 4 KiB, and replay again", "the dead letter from %s is too large with its headers", originOf(letter))
	case err != nil:
		return fmt.Errorf("send the dead letter from %s to subject %s: %w", originOf(letter), result.Topic, err)
	}
	result.Sent++
	return nil
}

// original returns the message that became the letter, or nil if its stream has deleted it. If no stream takes its subject, any stream may
// have stored it there, by a transform or as a copy.
func (l *letters) original(ctx context.Context, letter *Message) (*Message, error) {
	subject := letter.Header.Get(broker.LetterTopic)
	candidates, err := l.streams(ctx, subject)
	if err == nil && len(candidates) == 0 {
		candidates, err = l.streams(ctx, "")
	}
	if err != nil {
		return nil, err
	}
	for _, stream := range candidates {
		m, err := l.get(ctx, stream.Config.Name, query{Sequence: offsetOf(letter)})
		if err != nil {
			return nil, err
		}
		// In another stream, or in one that was created again, the sequence has another message.
		if m != nil && m.Subject == subject && strconv.FormatInt(m.Time.UnixMilli(), 10) == letter.Header.Get(broker.LetterTimestamp) {
			return m, nil
		}
	}
	return nil, nil
}
