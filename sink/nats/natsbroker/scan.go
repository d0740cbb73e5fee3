package natsbroker

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// fewMessages are read one by one, without a consumer.
	fewMessages = 8
	// A consumer hands out pageMessages or pageBytes at a time, besides one message of the largest size.
	pageMessages, pageBytes = 4096, 2 << 20
	consumerLife            = 30 * time.Second
)

// Span selects messages of a stream.
type Span struct {
	Filter   string
	From, To uint64    // the first and the last sequence; if To is 0, up to where no more follow
	Since    time.Time // if not zero, messages that were stored earlier are left out
}

type scan struct {
	*Conn
	Span   // what is left
	stream string
	visit  func(*Message) error
}

func (s *scan) done() bool { return s.To != 0 && s.From > s.To }

func (s *scan) take(m *Message) error {
	s.From = m.Sequence + 1
	if m.Time.Before(s.Since) || s.To != 0 && m.Sequence > s.To {
		return nil
	}
	s.Since = time.Time{}
	return s.visit(m)
}

// consume reads with a consumer until that has no more, or skips a message.
func (s *scan) consume(ctx context.Context) error {
	cfg := jetstream.ConsumerConfig{
		Name: "walferry_" + rand.Text(), FilterSubject: s.Filter, AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, Replicas: 1,
		InactiveThreshold: consumerLife, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: s.From,
	}
	if !s.Since.IsZero() {
		cfg.DeliverPolicy, cfg.OptStartSeq, cfg.OptStartTime = jetstream.DeliverByStartTimePolicy, 0, new(s.Since)
	}
	name := s.stream + "." + cfg.Name
	once, cancel := context.WithTimeout(ctx, firstTry)
	defer cancel()
	var created jetstream.ConsumerInfo
	if s.exchange(once, apiMessage("CONSUMER.CREATE."+name, map[string]any{"stream_name": s.stream, "config": cfg}), &created) != nil {
		return nil // the leader is asked next, and a lasting error shows there
	}
	if !s.Since.IsZero() {
		s.From = max(s.From, created.Delivered.Stream+1) // even if no message follows
	}
	sub, err := s.nc.SubscribeSync(s.nc.NewInbox())
	if err != nil {
		return explain(err)
	}
	defer func() {
		_ = sub.Unsubscribe() // fails only if the connection is gone
		once, cancel := context.WithTimeout(ctx, firstTry)
		defer cancel()
		_ = s.exchange(once, apiMessage("CONSUMER.DELETE."+name, nil), new(struct{})) // otherwise it expires
	}()
	request, _ := json.Marshal(map[string]any{"batch": pageMessages, "max_bytes": pageBytes + s.MaxPayload(), "no_wait": true})
	for delivered, before := uint64(0), uint64(1); delivered != before && !s.done(); {
		before = delivered
		if s.nc.PublishRequest(s.address(jetstream.DefaultAPIPrefix+"CONSUMER.MSG.NEXT."+name), sub.Subject, request) != nil {
			return nil
		}
		if more, err := s.page(ctx, sub, &delivered); !more || err != nil {
			return err
		}
	}
	return nil
}

// page visits the answers to one request for messages, and counts them in delivered.
func (s *scan) page(ctx context.Context, sub *nats.Subscription, delivered *uint64) (more bool, err error) {
	for range pageMessages {
		m, err := sub.NextMsg(firstTry)
		if err != nil || ctx.Err() != nil {
			return false, context.Cause(ctx)
		}
		meta, err := m.Metadata()
		if err != nil { // a status: 404 and 408 say that there is no more, 409 that the page is full
			return m.Header.Get("Status") == "409", nil
		}
		if *delivered++; meta.Sequence.Consumer != *delivered {
			return false, nil
		}
		if meta.Sequence.Stream < s.From {
			continue
		}
		if err := s.take(&Message{m.Subject, meta.Sequence.Stream, m.Header, m.Data, meta.Timestamp}); err != nil || s.done() {
			return false, err
		}
	}
	return true, nil
}
