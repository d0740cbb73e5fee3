package demo

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/testkit/receiver"
)

// endpointReader follows what an endpoint in this process has accepted.
type endpointReader struct {
	endpoint *receiver.Receiver
	topic    string
	next     int
}

// ReadEndpoint returns a reader of the webhooks of a topic.
func ReadEndpoint(endpoint *receiver.Receiver, topic string) Reader {
	return &endpointReader{endpoint: endpoint, topic: topic}
}

func (r *endpointReader) End(context.Context) (func() bool, error) {
	end := len(r.endpoint.Events())
	return func() bool { return r.next >= end }, nil
}

func (r *endpointReader) Read(ctx context.Context) (records []Record, err error) {
	<-time.After(time.Millisecond)
	for _, e := range r.endpoint.Events()[r.next:] {
		r.next++
		if e.Topic == r.topic {
			records = append(records, Record{Place: e.Topic, Key: string(e.Key), ID: e.Headers[idHeader], Position: e.Headers[positionHeader], Value: e.Value})
		}
	}
	return records, context.Cause(ctx)
}

func (*endpointReader) Close() {}
