package services

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// deploy returns a coordinator on the bank's tables that is not part of its network.
func deploy[T any](b *bank, definitions ...saga.Definition[T]) (*saga.Engine, *subscribe.Router) {
	router := new(subscribe.Router)
	cfg := b.cfg
	cfg.Router = router
	engine, err := saga.NewEngine(cfg)
	must(b.t, err)
	for _, d := range definitions {
		_, err := saga.Define(engine, d)
		must(b.t, err)
	}
	return engine, router
}

func TestSagaUsesACorrectedAddress(t *testing.T) {
	t.Parallel()
	for _, by := range []string{"retry", "timeout"} {
		t.Run(by, func(t *testing.T) {
			b := parallelBank(t, "a b")
			b.start("1", "")
			wrong, router := deploy(b, saga.Definition[transfer]{Name: "move", Steps: []saga.Step{
				{Name: "a", To: "bank", Timeout: stepTimeout}, {Name: "b", To: "bnak", Timeout: day},
			}})
			misaddressed := func(m outbox.Record) bool { return strings.HasSuffix(m.Topic, "bnak") }
			must(t, b.Deliver(b.Take()...))
			for range 6 {
				for _, m := range slices.DeleteFunc(b.Take(), misaddressed) {
					must(t, subscribetest.Deliver(t.Context(), router.Handle, m))
				}
				b.exec("UPDATE saga_instances SET due_at = now()")
				must(t, wrong.Tick(t.Context()))
			}
			b.Take()
			b.wantStuck("1", "no reply to undo from bnak", "do a")

			if by == "retry" {
				must(t, b.engine.Retry(t.Context(), "move", "1", "the name is corrected"))
			} else {
				b.Advance(10 * day)
			}
			equal(t, "hours until the next timeout", int(time.Until(b.want("1", saga.Stuck, "do a").Due).Hours()) < 3, true)
			equal(t, "commands to the wrong address", len(b.exchange(misaddressed)), 0)
			b.want("1", saga.Compensated, "do a, undo a, compensated")
		})
	}
}

func TestSagaWithoutDefinitionCanBeResolved(t *testing.T) {
	b := parallelBank(t, "a b")
	b.startStuck("1")
	engine, _ := deploy[transfer](b)
	must(t, engine.Resolve(t.Context(), "move", "1", saga.Compensated, "refunded by hand"))
	history := b.want("1", saga.Compensated, "do a").History
	equal(t, "last entry", history[len(history)-1].Event, "OnEnd skipped")
}

// The pivot has become a dead letter, and a person has refunded the order. Then `walferry dlq replay` sends the command back.
func TestSagaIsNotRevivedByAReplay(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		b := newBank(newDatabase(s.t, newest, ""), "a b!")
		b.failIn("do b", subscribe.Permanent(errors.New("a bug")))
		b.start("1", "")
		pivot := b.hop(2)[0]
		var deliveries, letters atomic.Int64
		s.start(subscribe.Config{Attempts: 1, Hooks: countDeadLetters(&letters)}, func(ctx context.Context, m event.Message) error {
			defer deliveries.Add(1)
			m.Headers["eventType"] = pivot.Headers["eventType"] // the carrier has no way to set it
			return b.router.Handle(ctx, m)
		}).awaitReady(true)
		s.send("1", string(pivot.Value))
		s.flush()
		eventually(s.t, "the command is a dead letter", func() bool { return deliveries.Load() == 1 && letters.Load() == 1 })
		b.exchange(nil)
		must(s.t, b.engine.Resolve(s.t.Context(), "move", "1", saga.Compensated, "refunded by hand"))

		b.failIn("", nil)
		s.replay(0, ": 1 sent")
		eventually(s.t, "the command has come back", func() bool { return deliveries.Load() == 2 })
		b.exchange(nil)
		b.want("1", saga.Compensated, "do a, compensated")
	})
}

func TestSagaSkipsWhatWalferryReplays(t *testing.T) {
	b := parallelBank(t, "a")
	b.start("1", "")
	for _, calls := range []string{"", "do a"} { // the command, and then its reply
		original := b.Take()[0]
		replayed := original
		replayed.Headers = maps.Clone(original.Headers)
		replayed.Headers["walferry-replay-id"] = "r1"
		must(t, b.Deliver(replayed))
		b.want("1", saga.Running, calls)
		must(t, b.Deliver(original))
	}
	b.want("1", saga.Completed, "do a, completed")
}

func TestSagaWhoseDataNoLongerFitsCanBeEnded(t *testing.T) {
	b := parallelBank(t, "a b")
	b.startStuck("1")
	type changed struct{ Receipts []int }
	engine, _ := deploy(b, saga.Definition[changed]{
		Name:  "move",
		Steps: []saga.Step{{Name: "c", To: "bank", Timeout: stepTimeout}},
		OnEnd: func(context.Context, pgx.Tx, saga.Instance[changed]) error { return errors.New("OnEnd was called") },
	})
	says(t, engine.Resolve(t.Context(), "move", "1", saga.Compensated, "refunded by hand"), "use Engine.ResolveWithoutOnEnd")
	b.want("1", saga.Stuck, "do a")

	body := strings.NewReader(`{"note": "refunded by hand", "outcome": "compensated", "skip_on_end": true}`)
	response := httptest.NewRecorder()
	engine.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodPost, "/move/1/resolve", body))
	equal(t, "status", response.Code, http.StatusOK)
	b.want("1", saga.Compensated, "do a")
	equal(t, "logged", strings.Contains(b.log.String(), "OnEnd was not called"), true)
}

// A record of a retry topic has the same headers as a replayed dead letter.
func TestSagaRunsACommandFromARetryTopic(t *testing.T) {
	b := parallelBank(t, "a")
	var attempts atomic.Int64
	b.fail = func(string) error {
		if attempts.Add(1) == 1 {
			return errors.New("once")
		}
		return nil
	}
	b.start("1", "")
	command := b.Take()[0]
	s := newStream(t, 1)
	_, err := s.admin.CreateTopics(t.Context(), 1, 1, nil, s.name+".retry.1", s.name+".dead")
	must(t, err)
	record := &kgo.Record{Topic: s.name, Key: command.Key, Value: command.Value, Headers: []kgo.RecordHeader{{Key: "eventType", Value: []byte("move.a.do")}}}
	must(t, s.client.ProduceSync(t.Context(), record).FirstErr())
	seeds, err := site.SharedKafka()
	must(t, err)
	cfg := consume.Config{Group: s.name, Topics: []string{s.name}, RetryDelays: []time.Duration{0}, DeadLetters: s.name + ".dead", Log: b.cfg.Log}
	consumer, err := consume.New(cfg, (*consume.Router)(&b.router).Handle, kgo.SeedBrokers(seeds...))
	must(t, err)
	var running sync.WaitGroup
	running.Go(func() { wantError(t, consumer.Run(t.Context()), nil) })
	t.Cleanup(running.Wait)
	eventually(t, "the step has run", func() bool { return b.calls("1") == "do a" })
	equal(t, "attempts", attempts.Load(), 2)
}
