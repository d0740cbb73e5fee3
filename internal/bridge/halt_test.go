package bridge

import (
	"bytes"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/refusal"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

// newHaltingRig has a bridge that waits for decisions, as that of `walferry run` does.
func newHaltingRig(t *testing.T) *rig {
	t.Helper()
	r := newCheckpointedRig(t, time.Second)
	r.options.AwaitDecisions, r.options.Kafka.DeadLetterTopic = true, deadLetterTopic
	r.bridge = r.newBridge(r.options)
	return r
}

// mustHalt waits until the bridge has halted before an event, and makes sure that it does not try again by itself.
func (r *rig) mustHalt(at event.Position) {
	r.t.Helper()
	sleep(10 * time.Second)
	sessions := r.bridge.Status().Sessions
	sleep(10 * time.Minute)
	s := r.bridge.Status()
	if s.State != monitor.Failed || s.Sessions != sessions || s.Ready {
		r.t.Errorf("state %s after %d sessions, want %s after %d", s.State, s.Sessions, monitor.Failed, sessions)
	}
	if s.WALStatus == "" {
		r.t.Error("a halted bridge does not show the WAL that Postgres keeps for its slot")
	}
	if n := r.poisoned().Note; n == nil || n.Position != at.String() {
		r.t.Fatalf("the note is %+v, want %s", n, at)
	}
}

func TestAHaltedBridgeContinuesAfterADecision(t *testing.T) {
	for name, scope := range map[string]halt.Scope{"one by one": {}, "the same reason": {SameReason: true}, "up to an LSN": {Until: 1 << 40}} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newHaltingRig(t)
				r.start()
				bad := walsender.Message("outbox", nil)
				first, second := first(r.commit(bad, outboxRow(0))), first(r.commit(bad, outboxRow(1)))
				r.mustHalt(first)
				if _, err := halt.StoreDecision(t.Context(), r.db(), first, scope); err != nil {
					t.Fatal(err)
				}
				sleep(10 * time.Second)
				if scope == (halt.Scope{}) {
					r.mustHalt(second)
					r.decide(second)
				}
				r.finishAfter(10 * time.Second)
				if got := r.delivered(); !slices.Equal(got, ids(0, 1)) {
					t.Errorf("delivered %v", got)
				}
				if n := len(r.records(deadLetterTopic)); n != 2 {
					t.Errorf("%d dead letters, want 2", n)
				}
			})
		})
	}
}

func TestANoteThatCannotBeStoredIsWrittenLater(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newHaltingRig(t)
		var accepts atomic.Bool
		r.kafka.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) {
			r.kafka.KeepControl()
			produce := request.(*kmsg.ProduceRequest)
			isNote := len(produce.Topics) > 0 && bytes.Contains(produce.Topics[0].Partitions[0].Records, []byte(state.HaltKey))
			if isNote && !accepts.Load() {
				return refusal.Of(produce, kerr.NotEnoughReplicas.Code, -1), nil, true
			}
			return nil, nil, false
		})
		r.start()
		at := first(r.commit(walsender.Message("outbox", nil), outboxRow(0)))
		sleep(30 * time.Second)
		if r.poisoned().Note != nil {
			t.Fatal("the brokers have taken the note")
		}
		accepts.Store(true)
		sleep(brokersRetry)
		r.mustHalt(at)
		r.decide(at)
		r.finishAfter(10 * time.Second)
		if !slices.Equal(r.delivered(), ids(0, 0)) {
			t.Errorf("delivered %v", r.delivered())
		}
	})
}

// A decision on a range is for what is committed before its end, and is forgotten after that.
func TestADecisionEndsAtItsLSN(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newHaltingRig(t)
		r.start()
		bad := walsender.Message("outbox", nil)
		from, last, behind := r.commit(bad), r.commit(walsender.Row(outboxRelation, badRow(""))), r.commit(bad)
		r.mustHalt(first(from))
		if _, err := halt.StoreDecision(t.Context(), r.db(), first(from), halt.Scope{Until: last.EndLSN}); err != nil {
			t.Fatal(err)
		}
		r.mustHalt(first(behind))
		r.decide(first(behind))
		sleep(10 * time.Second)
		next := r.commit(bad)
		r.mustHalt(first(next))
		if p := r.poisoned(); len(p.Decided) != 0 {
			t.Errorf("decisions that are over: %+v", p.Decided)
		}
		r.stop()
		if err := <-r.ended; classOf(err) != Poison {
			t.Errorf("a halted bridge that is stopped returns %v", err)
		}
	})
}

// What only the brokers reject may be accepted once somebody has changed their configuration: nobody has to say so.
func TestAHaltedBridgeTriesWhatTheBrokersReject(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newHaltingRig(t)
		var refusals atomic.Int32
		r.refuseEvents(&refusals)
		refusals.Store(3)
		r.start()
		r.commit(outboxRow(0))
		sleep(10 * time.Second)
		if s := r.bridge.Status(); s.State != monitor.Failed || !strings.Contains(s.LastError, "MESSAGE_TOO_LARGE") {
			t.Errorf("status %+v", s)
		}
		r.finishAfter(5 * time.Minute)
		if got := r.delivered(); !slices.Equal(got, ids(0, 0)) {
			t.Errorf("delivered %v", got)
		}
	})
}

// Without a topic for dead letters a decision changes nothing. The bridge must not try again and again because of it.
func TestADecisionThatDoesNotHelpIsTriedOnceAMinute(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newHaltingRig(t)
		r.options.Kafka.Topics.Create = false
		r.seed(checkpointTopic)
		r.bridge = r.newBridge(r.options)
		r.start()
		at := first(r.commit(walsender.Message("outbox", nil)))
		r.mustHalt(at)
		r.decide(at)
		sleep(10 * time.Minute)
		if s := r.bridge.Status(); s.Sessions < 10 || s.Sessions > 12 {
			t.Errorf("%d sessions in ten minutes", s.Sessions)
		}
		r.seed(deadLetterTopic)
		r.finishAfter(2 * time.Minute)
	})
}

// With on_poison: dead_letter, a table does not halt the bridge. Logical messages have a setting of their own.
func TestDeadLettersWithoutADecision(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newCheckpointedRig(t, time.Second)
		r.options.Kafka.DeadLetterTopic, r.options.Database.Outbox[0].OnPoison = deadLetterTopic, config.DeadLetter
		r.bridge = r.newBridge(r.options)
		var refusals atomic.Int32
		r.refuseEvents(&refusals)
		r.start()
		large := walsender.Insert(outboxRelation, pgoutput.Text("id-x"), pgoutput.Text("order"), pgoutput.Text("k"), pgoutput.Text("T"), pgoutput.Text(strings.Repeat("x", 2<<20)))
		r.commit(outboxRow(0), walsender.Row(outboxRelation, badRow("no topic")), outboxRow(1), walsender.Row(outboxRelation, badRow("")), large, outboxRow(2))
		sleep(5 * time.Second)
		if n := len(r.records(deadLetterTopic)); n != 2+5 { // the large one has five parts
			t.Errorf("%d records with dead letters, want 7", n)
		}
		refusals.Store(2) // of the event, and of the event alone
		r.commit(outboxRow(100))
		sleep(time.Minute)
		r.commit(outboxRow(3), walsender.Message("outbox", nil))
		r.mustEnd(Poison, "valid JSON")
		if got := r.delivered(); !slices.Equal(got, ids(0, 3)) {
			t.Errorf("delivered %v", got)
		}
		if n := len(r.records(deadLetterTopic)); n != 8 {
			t.Errorf("%d records with dead letters, want 8", n)
		}
	})
}

// What concerns every event of a table is no defect of one of them: the bridge halts, or all would become dead letters.
func TestWhatConcernsAllEventsHaltsInSpiteOfThePolicy(t *testing.T) {
	lacking := outboxRelation
	lacking.Columns = lacking.Columns[:4]
	for _, test := range []struct {
		name, says string
		class      Class
		change     walsender.Change
	}{
		{"a column is gone", "not among the columns", Poison, walsender.Insert(lacking, pgoutput.Text("id-0"), pgoutput.Text("order"), pgoutput.Text("k"), pgoutput.Text("T"))},
		{"a topic is missing", "--create --topic outbox.event.typo", Fatal, walsender.Row(outboxRelation, badRow("typo"))},
		{"the original takes too much memory", "max_record", Poison, walsender.Insert(outboxRelation, pgoutput.Text("id-0"), pgoutput.Text("order"),
			pgoutput.Text("k"), pgoutput.Text("T"), pgoutput.Text(strings.Repeat("x", 9<<20)))},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newCheckpointedRig(t, time.Second)
				r.options.Kafka.DeadLetterTopic, r.options.Database.Outbox[0].OnPoison = deadLetterTopic, config.DeadLetter
				r.options.Kafka.Topics.Create = false
				r.seed(checkpointTopic)
				r.seed(deadLetterTopic)
				r.bridge = r.newBridge(r.options)
				r.start()
				r.commit(test.change)
				r.mustEnd(test.class, test.says)
				if n := len(r.records(deadLetterTopic)); n != 0 {
					t.Errorf("%d dead letters", n)
				}
			})
		})
	}
}

// Brokers may reject records for reasons that the topic's configuration does not show, for example by a plugin that validates them.
func TestSeveralCulpritsThatOnlyTheBrokersKnow(t *testing.T) {
	for _, exactlyOnce := range []bool{false, true} {
		bubble(t, func(t *testing.T) {
			r := newCheckpointedRig(t, time.Second)
			r.options.Kafka.DeadLetterTopic, r.options.Database.Outbox[0].OnPoison = deadLetterTopic, config.DeadLetter
			r.options.Kafka.Compression, r.options.ExactlyOnce = "none", exactlyOnce
			r.bridge = r.newBridge(r.options)
			r.kafka.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) {
				r.kafka.KeepControl()
				for _, topic := range request.(*kmsg.ProduceRequest).Topics {
					for _, p := range topic.Partitions {
						if bytes.Contains(p.Records, []byte("id-10")) && !bytes.Contains(p.Records, []byte("reason")) { // not the note or the dead letter
							return refusal.Of(request.(*kmsg.ProduceRequest), kerr.InvalidRecord.Code, -1), nil, true
						}
					}
				}
				return nil, nil, false
			})
			r.start()
			r.commit(outboxRow(0), outboxRow(1), outboxRow(100), outboxRow(2), outboxRow(101), outboxRow(3))
			r.finishAfter(time.Minute)
			committed := kgo.FetchIsolationLevel(kgo.ReadCommitted())
			var got []string
			for _, record := range r.records("outbox.event.order", committed) {
				id := string(record.Headers[0].Value)
				// If the client divides the transaction into batches, the next session repeats those before the refused one.
				if exactlyOnce || !slices.Contains(got, id) {
					got = append(got, id)
				}
			}
			if letters := len(r.records(deadLetterTopic, committed)); !slices.Equal(got, ids(0, 3)) || letters != 2 {
				t.Errorf("exactly once %t: delivered %v, and %d dead letters", exactlyOnce, got, letters)
			}
		})
	}
}
