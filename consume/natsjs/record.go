package natsjs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

// record never changes. Handlers get a copy of its message.
type record struct {
	message  event.Message
	headers  nats.Header // as they were sent
	sequence int64
	stored   time.Time
	size     int
	origin   engine.Origin // where the group first read it
}

func newRecord(m jetstream.Msg, meta *jetstream.MsgMetadata, replayed bool) *record {
	r := &record{headers: m.Headers(), sequence: int64(meta.Sequence.Stream), stored: meta.Timestamp, size: len(m.Data())}
	r.origin = engine.Origin{Topic: m.Subject(), Offset: r.sequence, Time: r.stored}
	if replayed && r.headers.Get(subscribe.HeaderTopic) != "" {
		offset, _ := strconv.ParseInt(r.headers.Get(subscribe.HeaderOffset), 10, 64)
		millis, _ := strconv.ParseInt(r.headers.Get(subscribe.HeaderTimestamp), 10, 64)
		earlier, _ := strconv.Atoi(r.headers.Get(engine.HeaderReplays))
		r.origin = engine.Origin{Topic: r.headers.Get(subscribe.HeaderTopic), Offset: offset, Time: time.UnixMilli(millis), Replays: earlier + 1}
	}
	message := event.Message{Topic: r.origin.Topic, Time: r.origin.Time, Value: m.Data(), Headers: event.Headers(r.headers)}
	r.message = event.Normalize(message)
	for name, value := range message.Headers {
		r.size += len(name) + len(value)
	}
	return r
}

// isMarker reports whether the server has written the record, in place of the last message of a subject (subject_delete_marker_ttl).
// walferry encodes such a header in an event.
func (r *record) isMarker() bool { return r.headers.Get(jetstream.MarkerReasonHeader) != "" }

func (*assignment) Describe(r *record) ([]byte, int64, int) {
	return r.message.Key, r.sequence, r.size
}

func (*assignment) Name(r *record) string   { return strconv.FormatInt(r.sequence, 10) }
func (*assignment) Clone(r *record) *record { return r }
func (a *assignment) Resume()               { engine.Signal(a.room) }

// Finish has nothing to do: the next commit asks the engine.
func (*assignment) Finish(*record) {}

func (*assignment) Origin(r *record) engine.Origin { return r.origin }

func (a *assignment) Call(call *engine.Call[*record]) error {
	return engine.CallWithMessages(&a.consumer.cfg, a.consumer.handlers, call, func(r *record) event.Message { return r.message })
}

// tooLarge is the server's error for a message above the max_msg_size of its stream.
const tooLarge jetstream.ErrorCode = 10054

// Forward writes a dead letter. Its Nats-Msg-Id is new, so the original stream takes it if it is published there, and it is the same after a crash.
func (a *assignment) Forward(ctx context.Context, r *record, v *engine.Verdict) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, err := findStream(ctx, a.consumer.js, v.Topic, streamThatTakes); err != nil { // another kind of stream may acknowledge the letter, and drop it
		return err
	}
	letter := &nats.Msg{Subject: v.Topic, Data: r.message.Value, Header: maps.Clone(r.headers)}
	if letter.Header == nil {
		letter.Header = nats.Header{}
	}
	maps.DeleteFunc(letter.Header, func(name string, _ []string) bool {
		return engine.IsOwnHeader(name) || strings.HasPrefix(name, "Nats-")
	})
	for _, h := range v.Headers(a.Origin(r)) {
		letter.Header.Set(h[0], strings.Join(strings.Fields(h[1]), " ")) // a header has one line
	}
	letter.Header.Set(jetstream.MsgIDHeader, fmt.Sprintf("%s/%d/%d", a.key, r.sequence, r.stored.UnixNano()))
	_, err := a.consumer.js.PublishMsg(ctx, letter)
	if errors.Is(err, nats.ErrMaxPayload) || errorCode(err) == tooLarge {
		letter.Data = nil
		letter.Header.Set(subscribe.HeaderOmitted, "true")
		_, err = a.consumer.js.PublishMsg(ctx, letter)
	}
	return err
}
