package bridge

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/refusal"
	"github.com/walferry/walferry/internal/testkit/walsender"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

const deadLetterTopic = "walferry.dead-letters"

// badRow is the message of a row whose aggregate type makes no topic, or for "" is NULL.
func badRow(aggregateType string) []byte {
	is := pgoutput.Text(aggregateType)
	if aggregateType == "" {
		is = pgoutput.Null()
	}
	return pgoutput.AppendInsert(nil, outboxRelation.ID, []pgoutput.Value{
		pgoutput.Text("id-x"), is, pgoutput.Text(secretPayload), pgoutput.Text("T"), pgoutput.Text(secretPayload),
	})
}

// first is the position of the first event of a transaction.
func first(c walsender.Committed) event.Position {
	return event.Position{SystemID: "7000", Timeline: 1, CommitLSN: c.CommitLSN}
}

// decide decides that an event becomes a dead letter.
func (r *rig) decide(at event.Position) {
	r.t.Helper()
	if _, err := halt.StoreDecision(r.t.Context(), r.db(), at, halt.Scope{}); err != nil {
		r.t.Fatal(err)
	}
}

// poisoned returns what `walferry dlq show` would show.
func (r *rig) poisoned() *halt.Poisoned {
	r.t.Helper()
	p, err := halt.Read(r.t.Context(), r.db())
	if err != nil {
		r.t.Fatal(err)
	}
	return p
}

// stored returns the value of a key beside the checkpoint, nil if there is none.
func (r *rig) stored(key string) []byte {
	r.t.Helper()
	cfg, err := r.checkpoints("")
	if err != nil {
		r.t.Fatal(err)
	}
	values, err := checkpointtopic.Read(r.t.Context(), cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	return values[key]
}

// seed creates a topic.
func (r *rig) seed(topic string) {
	r.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(r.kafka.ListenAddrs()...), kgo.Dialer(r.network.DialContext))
	if err == nil {
		defer client.Close()
		_, err = kadm.NewClient(client).CreateTopic(r.t.Context(), 1, 1, map[string]*string{"cleanup.policy": new("compact")}, topic)
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// refuseEvents has the brokers refuse, for good, that many requests of events, or of dead letters.
func (r *rig) refuseEvents(requests *atomic.Int32) {
	r.t.Helper()
	if r.kafka.TopicInfo(checkpointTopic) == nil {
		r.seed(checkpointTopic)
	}
	checkpoints := r.kafka.TopicInfo(checkpointTopic).TopicID
	r.kafka.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) {
		r.kafka.KeepControl()
		produce := request.(*kmsg.ProduceRequest)
		isEmpty := len(produce.Topics) == 0 // kgo leaves out batches that have failed meanwhile
		if isEmpty || produce.Topics[0].TopicID == checkpoints || requests.Add(-1) < 0 {
			return nil, nil, false
		}
		return refusal.Of(produce, kerr.MessageTooLarge.Code, -1), nil, true
	})
}

func TestPoisonIsMovedOutOfTheWay(t *testing.T) {
	for _, test := range []struct {
		name, where, id, reason string
		wal                     []byte // of the bad event; nil: a good one, which the brokers refuse
		bad                     func(wal []byte) walsender.Change
	}{
		{
			"malformed message", "logical message outbox", "", "valid JSON",
			[]byte(secretPayload), func(wal []byte) walsender.Change { return walsender.Message("outbox", wal) },
		},
		{
			"a NULL", "public.outbox", "id-x", "aggregatetype is NULL",
			badRow(""), func(wal []byte) walsender.Change { return walsender.Row(outboxRelation, wal) },
		},
		{
			"no topic", "public.outbox", "id-x", "legal topic name",
			badRow("no topic"), func(wal []byte) walsender.Change { return walsender.Row(outboxRelation, wal) },
		},
		{
			"the dead-letter topic", "public.outbox", "id-x", "for walferry alone",
			badRow("dead"), func(wal []byte) walsender.Change { return walsender.Row(outboxRelation, wal) },
		},
		{"refused by the brokers", "public.outbox", "id-100", "MESSAGE_TOO_LARGE", nil, func([]byte) walsender.Change { return outboxRow(100) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newCheckpointedRig(t, time.Second)
				r.options.Kafka.DeadLetterTopic = deadLetterTopic
				if test.name == "the dead-letter topic" {
					r.options.Database.Outbox[0].Topic = "walferry.{aggregatetype}-letters"
				}
				r.bridge = r.newBridge(r.options)
				var refusals atomic.Int32
				r.refuseEvents(&refusals)
				good := func(n int) walsender.Change { // with a topic that is there, whatever the route is
					return walsender.Message("outbox", []byte(`{"id":"`+ids(n, n)[0]+`","aggregatetype":"order","aggregateid":"k","payload":1}`))
				}
				r.start()
				r.commit(good(0))
				sleep(5 * time.Second)
				if test.wal == nil {
					refusals.Store(1000)
				}
				c := r.commit(test.bad(test.wal))
				r.commit(good(1))
				r.mustEnd(Poison, "dlq show")
				refusals.Store(0)
				if test.wal == nil {
					refusals.Store(2) // of the event, before and after the limit is read again; the dead letter passes
				}
				before := r.pg.Confirmed()

				at := first(c)
				p := r.poisoned()
				if n := p.Note; n == nil || n.Position != at.String() || n.Where != test.where || n.ID != test.id ||
					!strings.Contains(n.Reason, test.reason) || strings.Contains(n.Reason, secretPayload) {
					t.Fatalf("the note is %+v", n)
				}
				for range 2 { // a second time changes nothing
					r.decide(at)
					if p := r.poisoned(); len(p.Decided) != 1 || p.Decided[at] == nil {
						t.Errorf("after the decision: %+v", p)
					}
				}
				if got := r.pg.Confirmed(); got != before {
					t.Errorf("it confirmed %s, the bridge had come to %s", got, before)
				}
				r.again()
				r.start()
				r.finishAfter(5 * time.Second)
				letters := r.records(deadLetterTopic)
				if len(letters) != 1 {
					t.Fatalf("%d dead letters", len(letters))
				}
				value, isRow := letters[0].Value, bytes.Contains(test.wal, []byte("id-x")) || test.wal == nil
				if !bytes.HasSuffix(value, test.wal) || test.wal == nil && !bytes.Contains(value, []byte(secretPayload)) ||
					isRow != (value[0] == 'I') || string(letters[0].Key) != at.String() {
					t.Errorf("dead letter %q with key %q", value, letters[0].Key)
				}
				want := map[string]string{
					"position": at.String(), "database": "shop", "slot": "walferry", "where": test.where,
					"reason": p.Note.Reason, "committed": c.CommitTime.UTC().Format(time.RFC3339Nano),
				}
				if test.id != "" {
					want["id"] = test.id
				}
				if isRow {
					want["columns"] = `["id","aggregatetype","aggregateid","type","payload"]`
				}
				for name, want := range want {
					// The brokers say how large the batch is.
					if got, _ := kafkaclient.Header(letters[0], "walferry-"+name); halt.WithoutDetails(want) != halt.WithoutDetails(string(got)) || name != "reason" && want != string(got) {
						t.Errorf("header %s is %q, want %q", name, got, want)
					}
				}
				if p := r.poisoned(); p.Note != nil || len(p.Decided) != 0 {
					t.Errorf("when it is passed: %+v", p)
				}
				// Postgres forgets what was confirmed: what is published, or a dead letter, comes again.
				r.pg.Crash()
				r.pg.Start(0x1500000)
				r.again()
				r.start()
				r.commit(good(2))
				r.finishAfter(5 * time.Second)
				cfg, _ := r.checkpoints("7000")
				if got := r.stored(state.Decisions.Key(at.String()).Of(cfg.Key)); got != nil {
					t.Errorf("the decision is kept: %s", got)
				}
				if got := r.delivered(); !slices.Equal(got, ids(0, 2)) {
					t.Errorf("delivered %v", got)
				}
				if n := len(r.records(deadLetterTopic)); n != 1 {
					t.Errorf("%d dead letters in the end", n)
				}
			})
		})
	}
}

// Whatever lies around it in its transaction is published, once.
func TestADeadLetterInsideOfATransaction(t *testing.T) {
	for _, bad := range []walsender.Change{walsender.Message("outbox", nil), walsender.Row(outboxRelation, badRow("no topic"))} {
		bubble(t, func(t *testing.T) { testDeadLetterInside(t, bad) })
	}
}

func testDeadLetterInside(t *testing.T, bad walsender.Change) {
	r := newCheckpointedRig(t, time.Second)
	r.start()
	c := r.commit(walsender.Message("other", nil), outboxRow(0), bad, outboxRow(1), bad, outboxRow(2))
	for _, index := range []uint64{2, 4} {
		r.mustEnd(Poison, "dlq show")
		at := first(c)
		at.Index = index
		if n := r.poisoned().Note; n == nil || n.Position != at.String() {
			t.Fatalf("the note is %+v, want %s", n, at)
		}
		r.decide(at)
		r.again()
		r.start()
	}
	r.finishAfter(5 * time.Second)
	if got := r.delivered(); !slices.Equal(got, ids(0, 2)) {
		t.Errorf("delivered %v", got)
	}
	if n := len(r.records(deadLetterTopic)); n != 2 {
		t.Errorf("%d dead letters", n)
	}
}

func TestWhatIsNotMovedToDeadLetters(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newCheckpointedRig(t, time.Second)
		refused := func(what string, at event.Position, says string) {
			t.Helper()
			_, err := halt.StoreDecision(t.Context(), r.db(), at, halt.Scope{SameReason: true})
			if class := classify(err).class; err == nil || class != Fatal || !strings.Contains(err.Error(), says) {
				t.Errorf("%s: %v (%s), want %q", what, err, class, says)
			}
		}
		refused("no checkpoint", event.Position{SystemID: "7000", Timeline: 1, CommitLSN: 0x1500000}, "has no checkpoint")
		r.start()
		published := r.commit(outboxRow(0))
		sleep(5 * time.Second)
		refused("published", first(published), "the checkpoint ")
		bad := r.commit(outboxRow(1), walsender.Message("outbox", nil), outboxRow(2))
		r.mustEnd(Poison, "valid JSON")
		at := first(bad)
		refused("published, in the same transaction", at, "the checkpoint ")
		at.Index = 2
		refused("after the one that halts the bridge", at, "has not halted before event "+at.String())
		at.Index = 1
		at.Timeline = 2
		refused("another timeline", at, "has not halted")
		at.SystemID = "7001"
		refused("another cluster", at, "position of another cluster")
		r.options.Checkpoint.Topic = ""
		refused("no checkpoints", at, "needs checkpoints")
		if _, err := halt.Read(t.Context(), r.db()); !errors.Is(err, halt.ErrNeedsCheckpoints) {
			t.Errorf("show without checkpoints: %v", err)
		}
	})
}

// A dead letter whose checkpoint fails is published once more, never once too few. With exactly-once, consumers see it once.
func TestADeadLetterWithoutItsCheckpoint(t *testing.T) {
	for _, rig := range []func(*testing.T) *rig{func(t *testing.T) *rig { return newCheckpointedRig(t, time.Second) }, newExactlyOnceRig} {
		bubble(t, func(t *testing.T) {
			r := rig(t)
			r.start()
			at := first(r.commit(walsender.Message("outbox", nil), outboxRow(0)))
			r.mustEnd(Poison, "valid JSON")
			r.decide(at)
			commits := 0
			r.kafka.ControlKey(int16(kmsg.EndTxn), func(request kmsg.Request) (kmsg.Response, error, bool) {
				r.kafka.KeepControl()
				if commits++; commits != 2 { // the first is of the store that takes over
					return nil, nil, false
				}
				response := request.ResponseKind().(*kmsg.EndTxnResponse)
				response.ErrorCode = kerr.ProducerFenced.Code
				return response, nil, true
			})
			r.again()
			r.start()
			r.finishAfter(10 * time.Second)
			want := 2
			if r.options.ExactlyOnce {
				want = 1
			}
			if n := len(r.records(r.options.Kafka.DeadLetterTopic, kgo.FetchIsolationLevel(kgo.ReadCommitted()))); n != want {
				t.Errorf("%d dead letters, want %d", n, want)
			}
			if got := firstCopies(r.delivered()); !slices.Equal(got, ids(0, 0)) {
				t.Errorf("delivered %v", got)
			}
		})
	}
}

// The brokers refuse a whole batch, of which the bridge can note the first event only. That one is not poison: it is published alone.
func TestOnlyWhatTheBrokersRefuseNowIsMoved(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newCheckpointedRig(t, time.Second)
		r.options.Kafka.DeadLetterTopic = deadLetterTopic
		r.bridge = r.newBridge(r.options)
		var refusals atomic.Int32
		r.refuseEvents(&refusals)
		refusals.Store(2) // the first makes it read the limit again
		r.start()
		at := first(r.commit(outboxRow(0), outboxRow(1), outboxRow(2)))
		r.mustEnd(Poison, "max.message.bytes")
		if n := r.poisoned().Note; n == nil || n.Position != at.String() {
			t.Fatalf("the note is %+v", n)
		}
		r.decide(at)
		r.again()
		r.start()
		r.finishAfter(5 * time.Second)
		if got := firstCopies(r.delivered()); !slices.Equal(got, ids(0, 2)) {
			t.Errorf("delivered %v", got)
		}
		if n := len(r.records(deadLetterTopic)); n != 0 {
			t.Errorf("%d dead letters", n)
		}
	})
}

// Without a topic for dead letters the bridge halts and says so. The note of the event stays, and so does the decision.
func TestADeadLetterWithoutATopic(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newCheckpointedRig(t, time.Second)
		r.options.Kafka.DeadLetterTopic, r.options.Kafka.Topics.Create = deadLetterTopic, false
		r.seed(checkpointTopic)
		r.bridge = r.newBridge(r.options)
		r.start()
		at := first(r.commit(walsender.Message("outbox", nil), outboxRow(0)))
		r.mustEnd(Poison, "valid JSON")
		r.decide(at)
		for range 2 {
			r.again()
			r.start()
			r.mustEnd(Fatal, "--create --topic "+deadLetterTopic)
			if p := r.poisoned(); p.Note == nil || !strings.Contains(p.Note.Reason, "valid JSON") || p.Decided[at] == nil {
				t.Errorf("after it: %+v", p)
			}
		}
		r.seed(deadLetterTopic)
		r.again()
		r.start()
		r.finishAfter(5 * time.Second)
		if n := len(r.records(deadLetterTopic)); n != 1 {
			t.Errorf("%d dead letters", n)
		}
		if got := r.delivered(); !slices.Equal(got, ids(0, 0)) {
			t.Errorf("delivered %v", got)
		}
	})
}

// An aggregate type that was mistyped needs a topic that nobody wants.
func TestAnEventWithoutATopicIsMovedOutOfTheWay(t *testing.T) {
	for _, test := range []struct {
		name  string
		class Class
		edit  func(r *rig)
	}{
		{"it must not be created", Fatal, func(r *rig) {
			r.options.Kafka.Topics.Create = false
			r.seed(deadLetterTopic)
		}},
		{"it collides with another", Poison, func(r *rig) {
			r.kafka.ControlKey(int16(kmsg.CreateTopics), func(request kmsg.Request) (kmsg.Response, error, bool) {
				create := request.(*kmsg.CreateTopicsRequest)
				if !strings.HasSuffix(create.Topics[0].Topic, ".typo") {
					return nil, nil, false
				}
				r.kafka.KeepControl()
				response := request.ResponseKind().(*kmsg.CreateTopicsResponse)
				topic := kmsg.NewCreateTopicsResponseTopic()
				topic.Topic, topic.ErrorCode = create.Topics[0].Topic, kerr.InvalidTopicException.Code
				response.Topics = append(response.Topics, topic)
				return response, nil, true
			})
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newCheckpointedRig(t, time.Second)
				r.options.Kafka.DeadLetterTopic = deadLetterTopic
				r.seed(checkpointTopic)
				test.edit(r)
				r.bridge = r.newBridge(r.options)
				r.start()
				c := r.commit(outboxRow(0), walsender.Row(outboxRelation, badRow("typo")), outboxRow(1))
				r.mustEnd(test.class, "outbox.event.typo")
				at := first(c)
				at.Index = 1
				if n := r.poisoned().Note; n == nil || n.Position != at.String() || !strings.Contains(n.Reason, "outbox.event.typo") {
					t.Fatalf("the note is %+v", n)
				}
				r.decide(at)
				r.again()
				r.start()
				r.finishAfter(5 * time.Second)
				if got := firstCopies(r.delivered()); !slices.Equal(got, ids(0, 1)) {
					t.Errorf("delivered %v", got)
				}
			})
		})
	}
}

// The note of a halt takes two round trips of Kafka more than a session in a hurry has time for.
func TestAHaltIsNotedWhenKafkaIsSlow(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newCheckpointedRig(t, time.Second)
		r.kafka.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) {
			r.kafka.KeepControl()
			if request.(*kmsg.ProduceRequest).TransactionID != nil {
				r.kafka.SleepControl(func() { sleep(time.Second) })
			}
			return nil, nil, false
		})
		r.start()
		r.commit(outboxRow(0))
		sleep(5 * time.Second)
		r.commit(outboxRow(1))
		sleep(300 * time.Millisecond) // a checkpoint is on its way
		r.kafka.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: "outbox.event.order", Partitions: []int32{0}, Err: kerr.RecordListTooLarge, Count: 1})
		at := first(r.commit(outboxRow(2)))
		r.mustEnd(Poison, "max.message.bytes")
		if n := r.poisoned().Note; n == nil || n.Position != at.String() {
			t.Fatalf("the note is %+v", n)
		}
	})
}

// A dead letter finds room in any topic.
func TestALargeDeadLetterComesInParts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newCheckpointedRig(t, time.Second)
		r.options.Kafka.DeadLetterTopic = deadLetterTopic
		r.bridge = r.newBridge(r.options)
		r.start()
		large := bytes.Repeat([]byte("no JSON "), 150_000)
		at := first(r.commit(walsender.Message("outbox", large)))
		r.mustEnd(Poison, "valid JSON")
		r.decide(at)
		r.again()
		r.start()
		r.finishAfter(5 * time.Second)
		var value []byte
		var parts []string
		for _, record := range r.records(deadLetterTopic) {
			value = append(value, record.Value...)
			last := record.Headers[len(record.Headers)-1]
			parts = append(parts, last.Key+"="+string(last.Value))
		}
		if want := 1 + 1 + 8 + len("outbox\x00") + 4 + len(large); len(value) != want || !bytes.HasSuffix(value, large) {
			t.Errorf("%d bytes, want %d", len(value), want)
		}
		if want := []string{"walferry-part=1/3", "walferry-part=2/3", "walferry-part=3/3"}; !slices.Equal(parts, want) {
			t.Errorf("parts %v, want %v", parts, want)
		}
	})
}

// Kafka's client repeats a record without end. A real broker would need a cluster for this answer.
func TestAnEventThatKafkaNeverAcknowledgesCanBeGivenUp(t *testing.T) {
	for _, rig := range []func(*testing.T) *rig{func(t *testing.T) *rig { return newCheckpointedRig(t, time.Second) }, newExactlyOnceRig} {
		bubble(t, func(t *testing.T) {
			r := rig(t)
			const topic = "outbox.event.weak"
			r.seed(topic)
			weak := r.kafka.TopicInfo(topic).TopicID
			r.kafka.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) {
				r.kafka.KeepControl()
				produce := request.(*kmsg.ProduceRequest)
				if !slices.ContainsFunc(produce.Topics, func(t kmsg.ProduceRequestTopic) bool { return t.TopicID == weak }) {
					return nil, nil, false
				}
				return refusal.Of(produce, kerr.NotEnoughReplicas.Code, -1), nil, true
			})
			r.start()
			at := first(r.commit(walsender.Row(outboxRelation, badRow("weak"))))
			sleep(time.Minute)
			if n := r.poisoned().Note; n == nil || n.Position != at.String() || n.ID != "id-x" || !n.Unproven {
				t.Fatalf("the note is %+v, want one about %s", n, at)
			}
			r.decide(at)
			sleep(time.Minute)
			r.commit(outboxRow(0))
			r.finishAfter(10 * time.Second)
			if n := len(r.records(r.options.Kafka.DeadLetterTopic, kgo.FetchIsolationLevel(kgo.ReadCommitted()))); n != 1 {
				t.Errorf("%d dead letters, want 1", n)
			}
			if got := r.delivered(); !slices.Equal(got, ids(0, 0)) {
				t.Errorf("delivered %v", got)
			}
		})
	}
}
