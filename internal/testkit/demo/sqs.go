package demo

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/testkit/queues"
)

// queueReader consumes a queue of SQS.
type queueReader struct {
	queue *queues.Queue
	next  int
}

// ReadQueue returns a reader of the events in a queue.
func ReadQueue(queue *queues.Queue) Reader { return &queueReader{queue: queue} }

func (r *queueReader) End(ctx context.Context) (func() bool, error) {
	events, err := r.queue.Events(ctx)
	return func() bool { return r.next >= len(events) }, err
}

func (r *queueReader) Read(ctx context.Context) (records []Record, err error) {
	events, err := r.queue.Poll(context.WithoutCancel(ctx)) // otherwise messages could stay invisible
	if len(events) == r.next {
		<-time.After(10 * time.Millisecond)
	}
	for _, e := range events[r.next:] {
		records = append(records, Record{Place: e.Topic, Key: string(e.Key), ID: e.Headers[idHeader], Position: e.Headers[positionHeader], Value: e.Value})
	}
	r.next = len(events)
	if err != nil {
		return records, err
	}
	return records, context.Cause(ctx)
}

func (*queueReader) Close() {}
