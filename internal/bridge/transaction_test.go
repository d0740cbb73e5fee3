package bridge

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

// newExactlyOnceRig is a rig whose slot is adopted.
func newExactlyOnceRig(t *testing.T) *rig {
	t.Helper()
	r := newCheckpointedRig(t, time.Second)
	r.options.ExactlyOnce = true
	r.bridge = r.newBridge(r.options)
	return r
}

// mustHaveOnce judges what a consumer gets that reads what is committed: the events from 0 to n, once and in order.
func (r *rig) mustHaveOnce(n int) {
	r.t.Helper()
	var got, want []string
	for _, p := range r.positions(kgo.FetchIsolationLevel(kgo.ReadCommitted())) {
		got = append(got, p.id)
	}
	for i := range n {
		want = append(want, fmt.Sprintf("id-%d", i))
	}
	if !slices.Equal(got, want) {
		at := 0
		for at < min(len(got), len(want)) && got[at] == want[at] {
			at++
		}
		r.t.Errorf("%d events are committed, want %d; the first %d are right, then comes %v", len(got), n, at, got[at:min(at+3, len(got))])
	}
}

// What is published waits for its commit, and is confirmed to Postgres after it.
func TestExactlyOnceIsVisibleSoon(t *testing.T) {
	t.Run("by default", func(t *testing.T) { testVisibleSoon(t, 20*time.Millisecond) })
	t.Run("without linger", func(t *testing.T) { testVisibleSoon(t, 0) })
}

func testVisibleSoon(t *testing.T, linger time.Duration) {
	t.Helper()
	bubble(t, func(t *testing.T) {
		r := newExactlyOnceRig(t)
		r.options.Kafka.Linger = linger
		r.bridge = r.newBridge(r.options)
		r.start()
		sleep(time.Second)
		for n := range 5 {
			c := r.commit(outboxRow(2*n), outboxRow(2*n+1))
			sleep(300 * time.Millisecond)
			if got := r.pg.Confirmed(); got != c.EndLSN {
				t.Errorf("confirmed %s, want %s", got, c.EndLSN)
			}
		}
		r.mustHaveOnce(10)
		if pending := r.bridge.Status().Inflight; pending != 0 {
			t.Errorf("%d events are in flight", pending)
		}
		r.finishAfter(time.Second)
	})
}

// The last events of a backlog are late, but nothing follows them that is worth waiting for.
func TestExactlyOnceCommitsAtTheEndOfABacklog(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newExactlyOnceRig(t)
		r.start()
		sleep(time.Second)
		for n := range 3 { // at most one round can coincide with a regular commit
			r.pg.Hold(0)
			c := r.commit(outboxRow(2*n), outboxRow(2*n+1))
			sleep(300 * time.Millisecond)
			r.pg.Release()
			sleep(50 * time.Millisecond)
			if got := r.checkpoint().Pos; got != c.EndLSN {
				t.Fatalf("the committed checkpoint is at %s soon after the end of the backlog, want %s", got, c.EndLSN)
			}
		}
		r.mustHaveOnce(6)
		r.finishAfter(time.Second)
	})
}

// Wherever a process dies, a consumer that reads what is committed gets each event once.
func TestExactlyOnceOverCrashes(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 1))
				r := newExactlyOnceRig(t)
				n := 0
				for round := range 10 {
					r.start()
					if round == 0 {
						sleep(time.Second) // for the first checkpoint, without which nobody goes on
					}
					for range 1 + random.IntN(20) {
						var changes []walsender.Change
						for range 1 + random.IntN(30) {
							changes = append(changes, outboxRow(n))
							n++
						}
						r.commit(changes...)
						sleep(time.Duration(random.IntN(200)) * time.Millisecond)
					}
					r.abandon()
					if random.IntN(3) == 0 {
						r.pg.Crash()
						r.pg.Start(0x1500000)
					}
					r.again()
				}
				r.start()
				r.finishAfter(5 * time.Second)
				r.mustHaveOnce(n)
			})
		})
	}
}

// An instance that stood still goes on where its successor has been: nothing that it had published becomes visible.
func TestExactlyOnceFencesAFrozenInstance(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newExactlyOnceRig(t)
		r.start()
		r.commit(outboxRow(0))
		sleep(5 * time.Second)
		held, release := r.holdEnd()
		r.commit(outboxRow(1))
		<-held

		r.fence()
		close(release)
		sleep(time.Second)
		if s := r.bridge.Status(); s.LastError == "" {
			t.Errorf("%s: want it to notice that it was fenced", s.State)
		}
		r.finishAfter(20 * time.Second)
		r.mustHaveOnce(2)
	})
}

// After ten seconds without events, a checkpoint is written only for the ends of topics. An event that comes while it is committed waits
// for the next transaction: this checkpoint does not cover it.
func TestExactlyOnceWhileOnlyEndsAreWritten(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newExactlyOnceRig(t)
		r.start()
		sleep(time.Second)
		r.kafka.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
			r.kafka.KeepControl()
			// Or the event may be acknowledged before its checkpoint is made, which then has the ends as well.
			r.kafka.SleepControl(func() { sleep(100 * time.Millisecond) })
			return nil, nil, false
		})
		r.commit(outboxRow(0)) // the checkpoint of a topic's first event waits for its end
		sleep(2 * time.Second)
		r.commit(outboxRow(1))
		sleep(5 * time.Second)
		held, release := r.holdEnd()
		<-held
		r.commit(outboxRow(2))
		sleep(time.Second)
		close(release)
		sleep(5 * time.Second)
		if s := r.bridge.Status(); s.Sessions != 1 {
			t.Errorf("%d sessions, want 1; the last error was %q", s.Sessions, s.LastError)
		}
		r.finishAfter(20 * time.Second)
		r.mustHaveOnce(3)
	})
}

// A commit takes the brokers a while. What comes meanwhile is read, and waits for the next transaction.
func TestExactlyOnceReadsOnWhileItCommits(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newExactlyOnceRig(t)
		r.start()
		sleep(time.Second)
		held, release := r.holdEnd()
		r.commit(outboxRow(0))
		<-held
		for n := range 100 {
			r.commit(outboxRow(1 + n))
		}
		sleep(time.Second)
		if n := r.bridge.Status().Inflight; n != 101 {
			t.Errorf("%d events are read, want 101", n)
		}
		if n := r.kafka.PartitionInfo("outbox.event.order", 0).HighWatermark; n != 1 {
			t.Errorf("%d events are in the topic, want that of the transaction that is committed", n)
		}
		close(release)
		r.finishAfter(5 * time.Second)
		r.mustHaveOnce(101)
	})
}

// holdEnd has the next request that ends a transaction wait for release. held is closed when it has come.
func (r *rig) holdEnd() (held, release chan struct{}) {
	held, release = make(chan struct{}), make(chan struct{})
	var first atomic.Bool
	r.kafka.ControlKey(int16(kmsg.EndTxn), func(kmsg.Request) (kmsg.Response, error, bool) {
		r.kafka.KeepControl()
		if first.CompareAndSwap(false, true) {
			r.kafka.SleepControl(func() {
				close(held)
				<-release
			})
		}
		return nil, nil, false
	})
	return held, release
}

// refuse has the brokers refuse each request with an event, which must not be compressed.
func (r *rig) refuse(id string) *kfake.FaultHandle {
	return r.kafka.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.Produce}, Topic: "outbox.event.order", Partitions: []int32{0}, Err: kerr.MessageTooLarge, Count: 1000,
		When: func(request kmsg.Request) bool {
			for _, topic := range request.(*kmsg.ProduceRequest).Topics {
				for _, p := range topic.Partitions {
					if bytes.Contains(p.Records, []byte(id)) {
						return true
					}
				}
			}
			return false
		},
	})
}

// A record that only the brokers refuse takes its transaction with it. What precedes it comes again, and is committed.
func TestExactlyOnceHaltsBeforePoison(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newExactlyOnceRig(t)
		r.start()
		sleep(time.Second)
		r.commit(outboxRow(0))
		sleep(time.Second)
		r.commit(outboxRow(1), walsender.Row(outboxRelation, badRow("no topic")), outboxRow(3))
		r.mustEnd(Poison, "legal topic name")
		r.mustHaveOnce(2)
		if p := r.poisoned(); p.Note == nil || !strings.HasSuffix(p.Note.Position, "/1") {
			t.Errorf("poison: %+v", p.Note)
		}
	})
	bubble(t, func(t *testing.T) {
		r := newExactlyOnceRig(t)
		r.options.Kafka.Compression = "none" // so that the fault finds the event
		r.bridge = r.newBridge(r.options)
		r.start()
		r.commit(outboxRow(0))
		sleep(time.Second)
		refusing := r.refuse("id-5")
		r.commit(outboxRow(1), outboxRow(2), outboxRow(3), outboxRow(4), outboxRow(5), outboxRow(6))
		r.mustEnd(Poison, "MESSAGE_TOO_LARGE")
		r.mustHaveOnce(1)
		if p := r.poisoned(); p.Note == nil {
			t.Errorf("the halt was not noted:\n%s", r.log)
		}
		for range 6 { // the brokers name the first of a batch
			r.again()
			r.start()
			sleep(time.Minute)
			_ = r.finish()
		}
		if p := r.poisoned(); p.Note == nil || p.Note.ID != "id-5" {
			t.Errorf("the note is %+v, want one of id-5", p.Note)
		}
		r.mustHaveOnce(5)
		refusing.Remove()
		r.again()
		r.start()
		r.finishAfter(5 * time.Second)
		r.mustHaveOnce(7)
	})
}

// Whether the brokers take an event that a person has decided on they are asked in a transaction of its own.
func TestExactlyOnceAsksTheBrokersAgain(t *testing.T) {
	for _, taken := range []bool{false, true} {
		bubble(t, func(t *testing.T) {
			r := newExactlyOnceRig(t)
			r.options.Kafka.Compression, r.options.Kafka.DeadLetterTopic = "none", deadLetterTopic
			r.seed(deadLetterTopic)
			r.bridge = r.newBridge(r.options)
			r.start()
			r.commit(outboxRow(0))
			sleep(time.Second)
			refusing := r.refuse("id-1")
			at := first(r.commit(outboxRow(1)))
			r.mustEnd(Poison, "MESSAGE_TOO_LARGE")
			if n := r.poisoned().Note; n == nil || n.Position != at.String() {
				t.Fatalf("the note is %+v", n)
			}
			if taken {
				refusing.Remove()
			}
			r.decide(at)
			r.mustHaveOnce(1)
			r.again()
			r.start()
			r.finishAfter(5 * time.Second)
			if n := len(r.records(deadLetterTopic, kgo.FetchIsolationLevel(kgo.ReadCommitted()))); (n == 0) != taken || n > 1 {
				t.Errorf("%d dead letters", n)
			}
			if taken {
				r.mustHaveOnce(2)
			} else {
				r.mustHaveOnce(1)
			}
		})
	}
}

// Ignored events are no part of a Kafka transaction, but they take room in the window behind one that is not committed yet.
func TestExactlyOnceWithAWindowFullOfIgnoredEvents(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newCheckpointedRig(t, time.Second)
		r.options.ExactlyOnce = true
		r.options.Databases = 100 // for the smallest window
		r.options.Database.Ignore.Topics = []string{"outbox.event.noise"}
		r.bridge = r.newBridge(r.options)
		r.start()
		sleep(5 * time.Second)
		held, release := r.holdEnd()
		r.commit(outboxRow(0))
		<-held
		sleep(time.Millisecond)
		for range 5000 {
			r.commit(walsender.Insert(outboxRelation, pgoutput.Text("id"), pgoutput.Text("noise"), pgoutput.Text("key"), pgoutput.Text("T"), pgoutput.Text("1")))
		}
		sleep(time.Second)
		close(release)
		sleep(time.Minute)
		r.commit(outboxRow(1))
		sleep(5 * time.Second)
		if s := r.bridge.Status(); s.Sessions != 1 {
			t.Errorf("%d sessions, want 1; the last error was %q", s.Sessions, s.LastError)
		}
		var latency dto.Metric
		if err := r.bridge.monitor.CommitToAck.(prometheus.Metric).Write(&latency); err != nil || latency.GetHistogram().GetSampleCount() != 2 {
			t.Errorf("commit_to_ack_seconds has %d transactions, want the 2 that were published: %v", latency.GetHistogram().GetSampleCount(), err)
		}
		r.finishAfter(20 * time.Second)
		r.mustHaveOnce(2)
	})
}
