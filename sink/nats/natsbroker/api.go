package natsbroker

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// firstTry is how long the first answer to a request may take. While a leader moves, a request gets none.
	firstTry = 2 * time.Second
	// patience limits all tries of a request together. An election takes up to 9 s.
	patience   = 30 * time.Second
	retryPause = 100 * time.Millisecond
)

// persist calls try until its result is final.
func (c *Conn) persist(ctx context.Context, try func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	defer context.AfterFunc(c.alive, cancel)()
	for wait := firstTry; ; {
		once, cancel := context.WithTimeout(limited, wait)
		err := try(once)
		cancel()
		if err == nil {
			return nil
		}
		if errors.Is(err, context.DeadlineExceeded) {
			wait += firstTry
		}
		if passes(err) {
			select {
			case <-limited.Done():
			case <-time.After(retryPause):
			}
		}
		switch cause := cmp.Or(context.Cause(ctx), context.Cause(c.alive)); {
		case cause != nil:
			return cause
		case !passes(err):
			return explain(err)
		case limited.Err() != nil:
			return explain(fmt.Errorf("%w for %v: %w", errUnanswered, patience, err))
		}
	}
}

// address returns the subject by which a message reaches the domain. Leaf nodes pass on neither the plain API nor the subjects of buckets.
func (c *Conn) address(subject string) string {
	rest, isAPI := strings.CutPrefix(subject, jetstream.DefaultAPIPrefix)
	if c.domain != "" && (isAPI || strings.HasPrefix(subject, "$KV.")) {
		return "$JS." + c.domain + ".API." + rest
	}
	return subject
}

// exchange sends m once, and decodes JetStream's answer.
func (c *Conn) exchange(ctx context.Context, m *nats.Msg, answer any) error {
	reply, err := c.nc.RequestMsgWithContext(ctx, &nats.Msg{Subject: c.address(m.Subject), Header: m.Header, Data: m.Data})
	if err != nil {
		return err
	}
	var refusal struct{ Error *jetstream.APIError }
	if err := cmp.Or(json.Unmarshal(reply.Data, &refusal), json.Unmarshal(reply.Data, answer)); err != nil {
		return Fatalf("find the subscriber that replies to it", "the answer on subject %s is not JetStream's", m.Subject)
	}
	if refusal.Error != nil {
		return refusal.Error
	}
	return nil
}

func apiMessage(method string, request any) *nats.Msg {
	m := &nats.Msg{Subject: jetstream.DefaultAPIPrefix + method}
	if request != nil {
		m.Data, _ = json.Marshal(request) // cannot fail for the types of this package
	}
	return m
}

// call calls a method of JetStream's API, which must be idempotent.
func (c *Conn) call(ctx context.Context, method string, request, answer any) error {
	return c.persist(ctx, func(ctx context.Context) error { return c.exchange(ctx, apiMessage(method, request), answer) })
}

// Info returns what the leader of a stream knows of it, or nil if there is no such stream.
func (c *Conn) Info(ctx context.Context, stream string) (info *jetstream.StreamInfo, err error) {
	err = c.persist(ctx, func(ctx context.Context) error {
		info = new(jetstream.StreamInfo)
		err := c.exchange(ctx, apiMessage("STREAM.INFO."+stream, nil), info)
		if err == nil && info.Config.Replicas > 1 && (info.Cluster == nil || info.Cluster.Leader == "") {
			return errNoLeader
		}
		return err
	})
	switch {
	case Code(err) == jetstream.JSErrCodeStreamNotFound:
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("look up stream %s: %w", stream, err)
	}
	return info, nil
}

// streams returns the streams that take any of the subjects of a filter.
func (c *Conn) streams(ctx context.Context, filter string) (all []*jetstream.StreamInfo, err error) {
	var names struct{ Streams []string }
	if err := c.call(ctx, "STREAM.NAMES", map[string]string{"subject": filter}, &names); err != nil {
		return nil, fmt.Errorf("look up the stream of subject %s: %w", filter, err)
	}
	for _, name := range names.Streams {
		info, err := c.Info(ctx, name)
		if err != nil {
			return nil, err
		}
		if info != nil {
			all = append(all, info)
		}
	}
	return all, nil
}

// Message is a message as a stream has it.
type Message struct {
	Subject  string
	Sequence uint64
	Header   nats.Header
	Data     []byte
	Time     time.Time // when it was stored
}

// query selects one message of a stream.
type query struct {
	Sequence uint64 `json:"seq,omitempty"`
	Last     string `json:"last_by_subj,omitempty"`
	Next     string `json:"next_by_subj,omitempty"` // the first from Sequence on
}

// get returns nil if there is no such message.
func (c *Conn) get(ctx context.Context, stream string, q query) (m *Message, err error) {
	var answer struct {
		Message struct {
			Subject    string
			Seq        uint64
			Hdrs, Data []byte
			Time       time.Time
		}
	}
	switch err := c.call(ctx, "STREAM.MSG.GET."+stream, q, &answer); {
	case Code(err) == jetstream.JSErrCodeMessageNotFound:
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read stream %s: %w", stream, err)
	}
	found := answer.Message
	m = &Message{Subject: found.Subject, Sequence: found.Seq, Data: found.Data, Time: found.Time}
	m.Header, _ = nats.DecodeHeadersMsg(found.Hdrs) // another publisher's may be missing or malformed
	return m, nil
}

// Last returns the last message of a stream that matches a filter, or nil.
func (c *Conn) Last(ctx context.Context, stream, filter string) (*Message, error) {
	return c.get(ctx, stream, query{Last: filter})
}

// Put stores a message, and returns its sequence. It may be stored twice, but never after Put has returned nil.
func (c *Conn) Put(ctx context.Context, subject string, header nats.Header, data []byte) (uint64, error) {
	m := nats.NewMsg(subject)
	maps.Copy(m.Header, header)
	for m.Data = data; ; {
		var ack jetstream.PubAck
		m.Header.Set(jetstream.MsgIDHeader, rand.Text())
		err := c.persist(ctx, func(ctx context.Context) error { return c.exchange(ctx, m, &ack) })
		switch {
		case err != nil:
			return 0, err
		case ack.Sequence == 0:
			return 0, Fatalf("find the subscriber that replies to it", "the answer on subject %s is not JetStream's", subject)
		case !ack.Duplicate: // a remembered id proves nothing
			return ack.Sequence, nil
		}
	}
}
