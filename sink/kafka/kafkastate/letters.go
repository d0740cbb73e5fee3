package kafkastate

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
)

// Letters implements state.Letters. A dead letter is open until a tombstone with its key, the event's position, closes it.
type Letters struct {
	Store          Store
	Topic          string
	Database, Slot string // if Database is empty, Scan visits the letters of all databases
	Limit          state.ReadLimit
}

// Place implements state.Letters.
func (q Letters) Place() string { return "topic " + q.Topic }

// PlaceID implements state.Letters.
func (q Letters) PlaceID() string { return state.InTopic + q.Topic }

// Writer implements state.Letters.
func (q Letters) Writer() state.LetterWriter { return writer{q} }

// writer sends letters with the sink of the events, so that they share its transaction.
type writer struct{ Letters }

func (w writer) Add(ctx context.Context, beside sink.Sink, l *state.Letter, at time.Time, done func(error)) error {
	out, ok := beside.(*kafka.Sink)
	if !ok {
		return fmt.Errorf("dead letters go to %s, but events do not go to Kafka", w.Place())
	}
	return out.PublishDeadLetter(ctx, w.record(l), &decode.Event{Position: l.Position}, at, done)
}

func (writer) Close() {}

// Retry implements state.Letters. An event and its tombstone are in one Kafka transaction, whatever the bridge's delivery is.
func (q Letters) Retry(ctx context.Context, systemID string, cfg broker.Config) (state.Retry, error) {
	own := q.Store
	own.Key += "/dlq" // the bridge's transactional ID would fence it
	own.Broker.Topics = nil
	store, out, err := own.Transact(ctx, systemID, cfg)
	if err != nil {
		return nil, err
	}
	return &retry{q, store, out}, nil
}

type retry struct {
	letters Letters
	store   *checkpointtopic.Store
	sink    *kafka.Sink
}

func (r *retry) Sink() sink.Sink { return r.sink }

func (r *retry) Resolve(ctx context.Context, l *state.Letter, how state.Outcome) error {
	ignore := func(error) {} // Commit learns of a failure
	return r.sink.PublishDeadLetter(ctx, r.letters.tombstone(l, how), &decode.Event{Position: l.Position}, time.Now(), ignore)
}

func (r *retry) Commit(ctx context.Context) error {
	r.sink.Cut()
	if err := r.store.Write(ctx, nil); err != nil {
		return err
	}
	r.sink.Committed()
	return nil
}

// Close ends an open Kafka transaction, which would make consumers wait. If that fails, the transaction times out.
func (r *retry) Close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	if r.store.Client.AbortBufferedRecords(ctx) == nil {
		_ = r.store.Client.EndTransaction(ctx, kgo.TryAbort)
	}
	r.store.Close()
}
