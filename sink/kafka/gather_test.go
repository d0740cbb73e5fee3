package kafka

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// gatherer is a sink that has created one topic, and so gathers the next ones. It runs in fake time.
type gatherer struct {
	*Sink
	t *testing.T

	mu       sync.Mutex
	requests []int   // the number of topics in each request that creates some
	results  []error // of the done callbacks
	refuses  bool    // the broker validates topics, but creates none
}

func testGatherer(t *testing.T, edit func(*Config), test func(*testing.T, *gatherer)) {
	synctest.Test(t, func(t *testing.T) {
		var network kfake.VirtualNetwork
		c := cluster(t, kfake.ListenFn(network.Listen))
		cfg := testConfig(c)
		cfg.Client = append(cfg.Client, kgo.Dialer(network.DialContext))
		cfg.Create.Together = true
		if edit != nil {
			edit(&cfg)
		}
		g := &gatherer{Sink: open(t, cfg), t: t}
		if err := errors.Join(publishOld(t, g.Sink, "model"), g.Flush(t.Context())); err != nil {
			t.Fatal(err)
		}
		c.ControlKey(int16(kmsg.CreateTopics), func(request kmsg.Request) (kmsg.Response, error, bool) {
			refusal := g.answer(request.(*kmsg.CreateTopicsRequest))
			c.KeepControl()
			return refusal, nil, refusal != nil
		})
		test(t, g)
	})
}

// answer counts a request, and returns its refusal or nil.
func (g *gatherer) answer(r *kmsg.CreateTopicsRequest) kmsg.Response {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !r.ValidateOnly {
		g.requests = append(g.requests, len(r.Topics))
	}
	if r.ValidateOnly || !g.refuses {
		return nil
	}
	response := r.ResponseKind().(*kmsg.CreateTopicsResponse)
	for _, topic := range r.Topics {
		response.Topics = append(response.Topics, kmsg.CreateTopicsResponseTopic{Topic: topic.Topic, ErrorCode: kerr.InvalidTopicException.Code})
	}
	return response
}

// publish sends an event of an hour ago to the topic of each aggregate type.
func (g *gatherer) publish(types ...string) {
	g.t.Helper()
	for _, aggregateType := range types {
		ev := orderEvent()
		ev.AggregateType = []byte(aggregateType)
		ev.Committed = time.Now().Add(-time.Hour)
		if err := g.Publish(g.t.Context(), ev, time.Now(), g.done); err != nil {
			g.t.Fatal(err)
		}
	}
}

func (g *gatherer) done(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.results = append(g.results, err)
}

func (g *gatherer) mustHaveRequested(want ...int) {
	g.t.Helper()
	synctest.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Equal(g.requests, want) {
		g.t.Errorf("got requests for %v topics, want %v", g.requests, want)
	}
}

// mustHaveFailed requires that n events have failed, and that another session would follow.
func (g *gatherer) mustHaveFailed(n int) {
	g.t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.results) != n {
		g.t.Errorf("got %d callbacks, want %d", len(g.results), n)
	}
	for _, err := range append(g.results, g.Failed()) {
		if class, _, _ := Classify(err); class != sink.Retry {
			g.t.Errorf("got the error %v of class %q, want one to retry", err, class)
		}
	}
}

func TestGatheredTopicsAreCreatedWithoutFurtherEvents(t *testing.T) {
	for name, end := range map[string]func(*gatherer){
		"Flush":       func(g *gatherer) { _ = g.Flush(g.t.Context()) },
		"FlushLinger": (*gatherer).FlushLinger,
		"time":        func(*gatherer) { <-time.After(gatherFor) },
	} {
		t.Run(name, func(t *testing.T) {
			testGatherer(t, nil, func(t *testing.T, g *gatherer) {
				g.publish("a", "b", "model", "a", "c")
				g.mustHaveRequested()
				end(g)
				g.mustHaveRequested(3)
				if err := errors.Join(g.Flush(t.Context()), errors.Join(g.results...)); err != nil || len(g.results) != 5 {
					t.Errorf("got %d callbacks and %v, want 5 acknowledgements", len(g.results), err)
				}
			})
		})
	}
}

func TestHeldRecordsAreBounded(t *testing.T) {
	for name, edit := range map[string]func(*Config){
		"records":    func(cfg *Config) { cfg.MaxBufferedRecords = 2 * heldShare },
		"bytes":      func(cfg *Config) { cfg.MaxBuffered = 60 * heldShare },
		"partitions": func(cfg *Config) { cfg.Create.Partitions = maxGatheredPartitions / 2 },
	} {
		t.Run(name, func(t *testing.T) {
			testGatherer(t, edit, func(_ *testing.T, g *gatherer) {
				g.publish("a", "b", "c", "d", "e")
				g.mustHaveRequested(2, 2)
			})
		})
	}
}

func TestGatheredTopicIsNotedBeforeItsFirstRecord(t *testing.T) {
	var noted sync.Map
	edit := func(cfg *Config) {
		cfg.Using = func(_ context.Context, topic, id string) error {
			<-time.After(time.Second) // a record that was sent too early is acknowledged meanwhile
			noted.Store(topic, id)
			return nil
		}
		cfg.Acknowledged = func(r *kgo.Record) {
			if _, ok := noted.Load(r.Topic); !ok || time.Since(r.Timestamp) < time.Hour {
				t.Errorf("%s is noted: %t; its record has the time %s, want that of the commit", r.Topic, ok, r.Timestamp)
			}
		}
	}
	testGatherer(t, edit, func(t *testing.T, g *gatherer) {
		g.publish("a", "b")
		flushed := g.Flush(t.Context())
		g.mustHaveRequested(2)
		ids, err := kafkaclient.TopicIDs(t.Context(), g.client, g.cfg.Topics.Names())
		if err = errors.Join(flushed, err); err != nil || len(ids) != 3 {
			t.Fatalf("got the topics %v and %v, want 3", ids, err)
		}
		for name, want := range ids {
			if got, _ := noted.Load(name); got != want || g.cfg.Topics.ends()[name].id != want {
				t.Errorf("%s is noted as %v and has the ends %v, want the ID %s", name, got, g.cfg.Topics.ends()[name], want)
			}
		}
	})
}

func TestHeldRecordsFail(t *testing.T) {
	t.Run("with the creation", func(t *testing.T) {
		testGatherer(t, nil, func(t *testing.T, g *gatherer) {
			g.refuses = true
			g.publish("a", "b", "a")
			_ = g.Flush(t.Context())
			g.mustHaveFailed(3)
			if names := g.cfg.Topics.Names(); len(names) != 1 {
				t.Errorf("got the used topics %q, want only the model", names)
			}
		})
	})
	t.Run("with a note", func(t *testing.T) {
		testGatherer(t, nil, func(t *testing.T, g *gatherer) {
			g.cfg.Using = func(context.Context, string, string) error { return errors.New("the store is down") }
			g.publish("a", "b", "a")
			_ = g.Flush(t.Context())
			g.mustHaveFailed(3)
		})
	})
	t.Run("with another event", func(t *testing.T) {
		testGatherer(t, nil, func(t *testing.T, g *gatherer) {
			g.publish("a", "b")
			g.failed.Store(&sink.PublishError{Err: kgo.ErrRecordTimeout})
			_ = g.Flush(t.Context())
			g.mustHaveFailed(2)
			g.mustHaveRequested()
		})
	})
	t.Run("at Close", func(t *testing.T) {
		testGatherer(t, nil, func(_ *testing.T, g *gatherer) {
			g.publish("a", "b")
			g.Close()
			g.mustHaveFailed(2)
			g.mustHaveRequested()
		})
	})
}

func TestDeletedTopicIsNotGathered(t *testing.T) {
	testGatherer(t, nil, func(t *testing.T, g *gatherer) {
		g.publish("a")
		flushed := g.Flush(t.Context())
		_, err := kadm.NewClient(g.client).DeleteTopic(t.Context(), "outbox.event.a")
		next := open(t, g.cfg)
		if err = errors.Join(flushed, err, publishOld(t, next, "b")); err != nil {
			t.Fatal(err)
		}
		err = publishOld(t, next, "a")
		if missing, ok := errors.AsType[*kafkaclient.MissingTopicError](err); !ok || !missing.Vanished {
			t.Errorf("got %v, want that the topic has vanished", err)
		}
	})
}
