package demo

import (
	"context"
	"errors"
	"fmt"
	"net/url"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// natsReader reads a stream in order.
type natsReader struct {
	*nats.Conn
	stream   jetstream.Stream
	messages jetstream.MessagesContext
	last     uint64 // the sequence of the last message read
}

// ReadNATS returns a reader of the stream that takes a subject.
func ReadNATS(ctx context.Context, server, subject string) (Reader, error) {
	conn, err := nats.Connect(server, nats.Name("walferry-demo-consumer"), nats.MaxReconnects(-1))
	if _, malformed := errors.AsType[*url.Error](err); malformed { // the error has the password
		return nil, errors.New("consumer: the URL of NATS must be like nats://HOST:4222")
	}
	if err != nil {
		return nil, fmt.Errorf("consumer: connect to NATS: %w", err)
	}
	n := &natsReader{Conn: conn}
	if err := n.subscribe(ctx, subject); err != nil {
		conn.Close()
		return nil, fmt.Errorf("consumer: read the stream of subject %s, which `walferry init` creates: %w", subject, err)
	}
	return n, nil
}

func (n *natsReader) subscribe(ctx context.Context, subject string) error {
	js, err := jetstream.New(n.Conn)
	if err != nil {
		return err
	}
	name, err := js.StreamNameBySubject(ctx, subject)
	if err != nil {
		return err
	}
	if n.stream, err = js.Stream(ctx, name); err != nil {
		return err
	}
	consumer, err := n.stream.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{})
	if err == nil {
		n.messages, err = consumer.Messages()
	}
	return err
}

func (n *natsReader) End(ctx context.Context) (func() bool, error) {
	info, err := n.stream.Info(ctx)
	if err != nil {
		return nil, fmt.Errorf("consumer: find the end of the stream: %w", err)
	}
	return func() bool { return n.last >= info.State.LastSeq }, nil
}

func (n *natsReader) Read(ctx context.Context) ([]Record, error) {
	m, err := n.messages.Next(jetstream.NextContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("consumer: %w", err)
	}
	stored, err := m.Metadata()
	if err != nil {
		return nil, fmt.Errorf("consumer: %w", err)
	}
	n.last = stored.Sequence.Stream
	h := m.Headers()
	r := Record{Place: fmt.Sprintf("%s@%d", m.Subject(), n.last), Key: h.Get(keyHeader), ID: h.Get(idHeader), Position: h.Get(positionHeader)}
	if h.Get(tombstoneHeader) == "" {
		r.Value = append([]byte{}, m.Data()...)
	}
	return []Record{r}, nil
}

func (n *natsReader) Close() {
	n.messages.Stop()
	n.Conn.Close()
}
