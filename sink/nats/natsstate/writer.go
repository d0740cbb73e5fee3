package natsstate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

// fence is the right to write to a stream, until another process claims the same subject.
type fence struct {
	*natsbroker.Conn
	subject  string
	revision uint64
}

func (f *fence) claim(ctx context.Context) (err error) {
	f.revision, err = f.Put(ctx, f.subject, nil, []byte("claimed"))
	return err
}

// put adds to header.
func (f *fence) put(ctx context.Context, subject string, header nats.Header, data []byte) error {
	header.Set(jetstream.ExpectedLastSubjSeqHeader, strconv.FormatUint(f.revision, 10))
	header.Set(jetstream.ExpectedLastSubjSeqSubjHeader, f.subject)
	_, err := f.Put(ctx, subject, header, data)
	if natsbroker.Code(err) == jetstream.JSErrCodeStreamWrongLastSequence {
		return checkpoint.ErrFenced
	}
	return err
}

// writer implements checkpoint.Store.
type writer struct {
	fence
	reading
	store  Store
	bucket *jetstream.StreamInfo
}

func (w *writer) Values() map[string][]byte { return w.values }

func (w *writer) Write(ctx context.Context, values map[string][]byte) error {
	keys := slices.SortedFunc(maps.Keys(values), func(a, b string) int { return cmp.Or(w.rank(a, values[a])-w.rank(b, values[b]), cmp.Compare(a, b)) })
	for _, key := range keys {
		value := values[key]
		if err := w.put(ctx, w.store.subject("values", token(key)), headerFor(w.bucket, value), value); err != nil {
			if class, _, _ := w.store.Broker.Classify(err); class == sink.Retry {
				err = fmt.Errorf("%w: %w", checkpoint.ErrUnanswered, err)
			}
			return fmt.Errorf("write %q to %s: %w", key, w.store.Place(), err)
		}
		w.values[key] = value
		if value == nil {
			delete(w.values, key)
		}
	}
	return nil
}

// rank orders the keys of one Write so that a crash between two of them does no harm.
//
// The values beside a checkpoint describe events that are acknowledged already, so they may be ahead of it. The checkpoint must not be ahead of them,
// because Postgres may forget what it covers. A stream's end comes after the record of what was delivered: once it is written, a loss is not found again.
func (w *writer) rank(key string, value []byte) int {
	switch rest := strings.TrimPrefix(key, w.store.Broker.Database); {
	case rest == "":
		return 4
	case value == nil:
		return 3
	case strings.HasPrefix(rest, string(state.Ends)):
		return 2
	case strings.HasPrefix(rest, string(state.Asides)): // a copy of a value that this Write replaces
		return 0
	}
	return 1
}
