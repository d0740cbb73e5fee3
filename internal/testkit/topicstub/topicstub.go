// Package topicstub is a broker of which only the identities and the settings of topics can be read. It is for tests of what is concluded from those.
package topicstub

import (
	"context"
	"errors"
	"maps"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/sink"
)

// Broker implements broker.Broker and broker.Readable. It is not safe for concurrent use.
type Broker struct {
	IDs       map[string]string // the result of broker.Reader.IDs; the broker does not tell of other topics
	Compacted bool
}

// Open implements broker.Broker, and always fails.
func (*Broker) Open(context.Context, broker.Config) (sink.Sink, error) {
	return nil, errors.ErrUnsupported
}

// Classify implements broker.Broker.
func (*Broker) Classify(error) (class sink.Class, hint string, ok bool) { return "", "", false }

// Traits implements broker.Broker.
func (*Broker) Traits() broker.Traits { return broker.Traits{Name: "the stub"} }

// Acknowledged implements broker.Readable. The end of a topic is its ID.
func (*Broker) Acknowledged(name string, end []byte) []broker.Identity {
	return []broker.Identity{{Name: name, ID: string(end)}}
}

// NewReader implements broker.Readable. The reader panics if it is asked for records.
func (b *Broker) NewReader(context.Context, broker.Patience) (broker.Reader, error) {
	return reader{broker: b}, nil
}

type reader struct {
	broker.Reader
	broker *Broker
}

func (r reader) IDs(context.Context, []string) (map[string]string, error) {
	return maps.Clone(r.broker.IDs), nil
}

func (r reader) Ends(context.Context, []string) (broker.Offsets, error) {
	ends := broker.Offsets{}
	for name := range r.broker.IDs {
		ends[broker.Partition{Topic: name}] = 0
	}
	return ends, nil
}

func (r reader) Describe(context.Context, string) (broker.Topic, error) {
	return broker.Topic{Partitions: 1, Compacted: r.broker.Compacted}, nil
}

func (reader) Close() {}
