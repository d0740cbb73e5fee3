package deadletter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/checkpoint/kafkastore"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// Result says what a retry has done.
type Result struct {
	Published int `json:"published"`
	Discarded int `json:"discarded"`
	Open      int `json:"open"`   // dead letters that remain
	Parked    int `json:"parked"` // how many of these only wait for an earlier one
	// Reasons has the position and the reason of the first of the others.
	Reasons []string `json:"reasons,omitempty"`
}

const (
	maxReasons = 20
	// A Kafka transaction of a retry ends after this many dead letters, or after this time.
	batchLetters, batchTime = 5000, time.Second
	// ReplayID is the value of event.HeaderReplay in the records that a retry publishes.
	ReplayID = "dlq-retry"
)

// retry is one call of Retry.
type retry struct {
	o       *wiring.Options
	from    *checkpoint.Checkpoint
	decoder *decode.Decoder
	discard []string
	refused map[event.Position]string // dead letters that the brokers have rejected, with the reason
	batch   int                       // maximum number of dead letters in a Kafka transaction
	result  Result

	// The following fields belong to one attempt.
	sink    *kafkasink.Sink
	store   *kafkastore.Store
	router  *route.Router
	parked  Parked
	closing map[string]int // how many dead letters the open transaction closes, by the way in which it does
	due     time.Time      // when the open transaction must end
}

// Retry publishes the database's open dead letters that the configuration and the topics now allow, in their order. It closes those whose
// position is in discard without publishing them. An event and its tombstone are in one Kafka transaction, so Retry can be interrupted at
// any time. It fences any other Retry of the database.
//
// If a source has park_keys, only the bridge may call Retry, while it publishes nothing.
func Retry(ctx context.Context, o wiring.Options, discard []string) (Result, error) {
	c, err := o.ReadCheckpoint(ctx)
	if err != nil || c == nil {
		return Result{}, cmp.Or(err, o.NoCheckpoint())
	}
	o.ExactlyOnce = true // whatever the bridge's delivery is, these events are in transactions
	r := &retry{o: &o, from: c, decoder: decode.NewDecoder(o.DecodeConfig()), discard: discard, refused: map[event.Position]string{}, batch: batchLetters}
	if o.FormerMessages(c) {
		r.decoder.SetPrefix(config.FormerPrefix)
	}
	for {
		err := r.attempt(ctx)
		refusal, ok := errors.AsType[*sink.PublishError](err)
		switch {
		case errors.Is(err, kafkasink.ErrTopicChanged):
		case !ok || refusal.Topic == o.Kafka.DeadLetterTopic || !permanent(err):
			return r.result, err
		case r.batch > 1: // the brokers reject a whole batch, so only a record that is alone can be blamed
			r.batch = 1
		default:
			r.refused[refusal.Position], r.batch = refusal.Why(), batchLetters
		}
	}
}

// permanent reports whether another attempt to publish an event would fail with err too.
func permanent(err error) bool {
	_, poison := errors.AsType[*route.PoisonError](err)
	class, _, known := kafkasink.Classify(err)
	return poison || known && class != sink.Retry || errors.Is(err, kerr.TopicAuthorizationFailed)
}

// attempt goes through the open dead letters with one Kafka client, until a record fails.
func (r *retry) attempt(ctx context.Context) error {
	store, err := r.o.Checkpoints(r.from.SystemID)
	if err != nil {
		return err
	}
	store.Key, store.TransactionalID = store.Key+"/dlq", store.TransactionalID+"/dlq" // the bridge's own ID would fence it
	cfg := r.o.SinkConfig()
	cfg.Screen, cfg.Route.Headers = true, []route.Header{{Key: event.HeaderReplay, Value: []byte(ReplayID)}}
	r.sink, store.Producer = kafkasink.NewTransactional(ctx, cfg)
	store.Settle = r.sink.Settle
	if r.store, err = kafkastore.Open(ctx, store); err != nil {
		return err
	}
	defer r.abort(ctx)
	r.sink.Use(r.store.Client)
	r.router, r.parked, r.closing = route.New(cfg.Route), Parked{}, map[string]int{}
	r.result = Result{Published: r.result.Published, Discarded: r.result.Discarded}
	err = eachOpen(ctx, r.o, func(l *Letter) error {
		if err := r.letter(ctx, l); err != nil || r.closing[published] < r.batch && time.Now().Before(r.due) {
			return err
		}
		return r.commit(ctx)
	})
	if err != nil {
		return err
	}
	return r.commit(ctx)
}

// letter publishes or discards l, or notes why it stays open.
func (r *retry) letter(ctx context.Context, l *Letter) error {
	ev, reason := l.event(r.decoder)
	var key Key
	if ev != nil && r.o.Database.Sources()[ev.Source].ParkKeys {
		key = KeyOf(r.router, ev)
	}
	switch {
	case !l.passed(r.from.SystemID, r.from.Progress()):
		reason = "it is newer than the checkpoint: let the bridge run, and retry again"
	case slices.Contains(r.discard, l.Position.String()):
		return r.close(ctx, l, discarded)
	case reason != "":
	case r.parked.Has(key, l.Position):
		r.result.Parked++
	case r.refused[l.Position] != "":
		reason = r.refused[l.Position]
	default:
		err := r.sink.Publish(ctx, ev, time.Now(), func(error) {}) // commit learns of a failure
		if err == nil {
			return r.close(ctx, l, published)
		}
		e, ok := errors.AsType[sink.EventError](err)
		if !ok || !permanent(err) || r.sink.Failed() != nil {
			return cmp.Or(r.sink.Failed(), err)
		}
		reason = e.Why()
	}
	r.parked.Add(key, event.Position{})
	if r.result.Open++; reason != "" && len(r.result.Reasons) < maxReasons {
		r.result.Reasons = append(r.result.Reasons, fmt.Sprintf("%s of %s: %s", l.Position, l.Where, reason))
	}
	return nil
}

func (r *retry) close(ctx context.Context, l *Letter, how string) error {
	if len(r.closing) == 0 {
		r.due = time.Now().Add(batchTime)
	}
	r.closing[how]++
	return r.sink.PublishDeadLetter(ctx, l.tombstone(r.o, how), &decode.Event{Position: l.Position}, time.Now(), func(error) {})
}

func (r *retry) commit(ctx context.Context) error {
	if len(r.closing) == 0 {
		return nil
	}
	r.sink.Cut()
	if err := r.store.Write(ctx, nil); err != nil {
		return err
	}
	r.sink.Committed()
	r.result.Published += r.closing[published]
	r.result.Discarded += r.closing[discarded]
	clear(r.closing)
	return nil
}

// abort ends an open Kafka transaction, which would make consumers wait, and closes the client. If that fails, the transaction times out.
func (r *retry) abort(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	if r.store.Client.AbortBufferedRecords(ctx) == nil {
		_ = r.store.Client.EndTransaction(ctx, kgo.TryAbort)
	}
	r.store.Close()
}

// event decodes l by today's configuration. If there is a reason why it cannot be published, ev is incomplete or nil.
func (l *Letter) event(d *decode.Decoder) (ev *decode.Event, reason string) {
	if len(l.Types) != len(l.Columns) {
		return nil, "an earlier version of walferry has written it, without the types of its columns"
	}
	ev, err := d.DecodeSaved(decode.Saved{Position: l.Position, Committed: l.Committed, Table: l.Where, Columns: l.Columns, Types: l.Types, WAL: l.WAL})
	if e, ok := errors.AsType[*decode.ContractError](err); ok {
		return ev, e.Why()
	}
	if err != nil {
		return nil, err.Error()
	}
	return ev, ""
}
