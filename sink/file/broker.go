package file

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/sink"
)

// Broker implements broker.Broker. walferry does not read the file back: its readers may move or truncate it.
type Broker struct {
	Path   string
	Writer io.Writer // if not nil, it gets the lines instead
}

// Open implements broker.Broker.
func (b Broker) Open(_ context.Context, cfg broker.Config) (sink.Sink, error) {
	if cfg.Acked == nil {
		return b.open(cfg.Config)
	}
	s, observe := &receipts{acked: cfg.Acked}, cfg.Observe
	cfg.Observe = func(topic string, bytes int, latency time.Duration) {
		s.topic = topic
		if observe != nil {
			observe(topic, bytes, latency)
		}
	}
	var err error
	if s.Sink, err = b.open(cfg.Config); err != nil {
		return nil, err
	}
	return s, nil
}

func (b Broker) open(cfg sink.Config) (sink.Sink, error) {
	if b.Writer != nil {
		return New(b.Writer, cfg), nil
	}
	s, err := Open(b.Path, cfg)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = fmt.Errorf("%w: %w", err, broker.ErrBusy)
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	return Classify(err)
}

// Traits implements broker.Broker.
func (Broker) Traits() broker.Traits {
	return broker.Traits{Name: "sink.file", OneWriter: true, SeparatesPrefixes: true}
}

// receipts is a sink that reports each acknowledged event.
type receipts struct {
	sink.Sink
	acked func(broker.Receipt)
	topic string // of the event whose done callback runs next
}

func (s *receipts) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	id := string(ev.ID)
	return s.Sink.Publish(ctx, ev, at, func(err error) {
		if err == nil {
			s.acked(broker.Receipt{ID: id, Topic: s.topic, Partition: -1, Offset: -1})
		}
		done(err)
	})
}
