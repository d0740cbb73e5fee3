package bridge

import (
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

// mustHaveVisible fails unless a consumer that reads what is committed gets the first n events.
func (r *rig) mustHaveVisible(n int, when string) {
	r.t.Helper()
	var got []string
	for _, p := range r.positions(kgo.FetchIsolationLevel(kgo.ReadCommitted())) {
		got = append(got, p.id)
	}
	if want := ids(0, n-1); !slices.Equal(got, want) {
		r.t.Fatalf("%s: got the events %v, want %v", when, got, want)
	}
}

func (r *rig) mustHaveVerdict(verdict flow.Verdict, side flow.Side) {
	r.t.Helper()
	if p := r.bridge.Status().Progress; p.Verdict != verdict || p.Side != side {
		r.t.Errorf("got the verdict %+v, want %s with the side %q", p, verdict, side)
	}
}

func eachDelivery(t *testing.T, test func(*testing.T, *rig)) {
	for name, newOne := range map[string]func(*testing.T) *rig{
		"without a store": func(t *testing.T) *rig { return newRig(t, 6*time.Second, nil) },
		"at least once":   func(t *testing.T) *rig { return newCheckpointedRig(t, time.Second) },
		"exactly once":    newExactlyOnceRig,
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) { test(t, newOne(t)) })
		})
	}
}

func TestAnEventWaitsForItsCommit(t *testing.T) {
	eachDelivery(t, func(t *testing.T, r *rig) {
		r.pg.SetStandbyNames("standby")
		defer r.pg.OpenTransaction()()
		earlier := r.commit(outboxRow(0))
		r.pg.StopStandby()
		r.commit(outboxRow(1), outboxRow(2))
		r.start()
		sleep(3 * time.Minute)
		r.mustHaveVisible(1, "while the COMMIT waits")
		r.mustHaveVerdict(flow.Stalled, flow.Standby)
		if s := r.bridge.Status(); s.Sessions != 1 || s.WaitsFor != "standby" || r.pg.Confirmed() != earlier.EndLSN {
			t.Errorf("got the slot at %s and %+v, want %s and one session that waits", r.pg.Confirmed(), s, earlier.EndLSN)
		}

		r.pg.StartStandby()
		sleep(time.Second)
		if s := r.bridge.Status(); s.Events != 3 || s.WaitsFor != "" {
			t.Errorf("a second after the standby's return: %+v", s)
		}
		r.finishAfter(0)
		r.mustHaveVisible(3, "at the end")
	})
}

func TestAStopLeavesAWaitingEventToTheNextSession(t *testing.T) {
	eachDelivery(t, func(t *testing.T, r *rig) {
		r.pg.SetStandbyNames("standby")
		r.start()
		earlier := r.commit(outboxRow(0))
		r.pg.StopStandby()
		r.commit(outboxRow(1))
		sleep(20 * time.Millisecond)
		asked := time.Now()
		r.finishAfter(0)
		if took := time.Since(asked); took > time.Second || r.pg.Confirmed() != earlier.EndLSN {
			t.Errorf("the stop took %s, and left the slot at %s, want %s", took, r.pg.Confirmed(), earlier.EndLSN)
		}
		if strings.Contains(r.log.String(), "events after the confirmed LSN") {
			t.Errorf("the stop warns of duplicates:\n%s", r.log)
		}
		r.mustHaveVisible(1, "after the stop")

		r.pg.StartStandby()
		r.again()
		r.start()
		r.finishAfter(3 * time.Second)
		r.mustHaveVisible(2, "after the next start")
	})
}

// countQuestions counts how often the bridge asks for the running transactions.
func countQuestions(n *atomic.Int64) func(*walsender.Config, *config.Config) {
	return func(c *walsender.Config, _ *config.Config) {
		c.OnQuery = func(_ string, statements []string) []walsender.Result {
			if strings.Contains(strings.Join(statements, ""), "walferry:commits") {
				n.Add(1)
			}
			return nil
		}
	}
}

func TestABacklogCostsFewQuestions(t *testing.T) {
	// One is for the events, and one for their confirmation.
	for names, want := range map[string]int64{"": 0, "standby": 2, "*": 2} {
		bubble(t, func(t *testing.T) {
			var questions atomic.Int64
			r := newRig(t, time.Minute, countQuestions(&questions))
			r.pg.SetStandbyNames(names)
			for n := range 1000 {
				r.commit(outboxRow(n))
			}
			r.start()
			r.finishAfter(time.Minute)
			r.mustHaveVisible(1000, "at the end")
			if got := questions.Load(); got != want {
				t.Errorf("with the list %q: got %d questions, want %d", names, got, want)
			}
		})
	}
}

func TestAListThatNamesWalferryDelaysNoEvent(t *testing.T) {
	eachDelivery(t, func(t *testing.T, r *rig) {
		r.pg.SetStandbyNames("standby")
		r.pg.StopStandby()
		r.start()
		other := r.commit() // of another database, which the slot passes
		sleep(5 * time.Second)
		r.pg.SetStandbyNames(`"walferry/walferry"`)
		sleep(20 * time.Second)
		own := r.commit(outboxRow(0))
		r.finishAfter(3 * time.Second)
		if r.pg.Waits(other.Xid) || r.pg.Waits(own.Xid) {
			t.Error("a COMMIT still waits for walferry")
		}
	})
}

func TestUnderTheWildcardAConfirmationReleasesNoCommit(t *testing.T) {
	for _, first := range []string{"*", "standby"} {
		eachDelivery(t, func(t *testing.T, r *rig) {
			r.pg.SetStandbyNames(first)
			r.pg.StopStandby()
			r.start()
			r.commit() // with a name, the slot passes it
			sleep(7 * time.Second)
			r.pg.SetStandbyNames("*")
			r.commit()
			r.finishAfter(time.Minute)
			if n := r.pg.ReleasedByClients(); n != 0 {
				t.Fatalf("walferry has released %d COMMITs in place of the standby", n)
			}

			r.again()
			r.start()
			r.pg.StartStandby()
			sleep(3 * time.Second)
			if r.pg.Confirmed() != r.pg.WALEnd() {
				t.Errorf("with the standby back, the slot is at %s, want %s", r.pg.Confirmed(), r.pg.WALEnd())
			}
			r.finishAfter(0)
		})
	}
}

func TestUnderTheWildcardTheSlotAdvancesWhileTransactionsOverlap(t *testing.T) {
	eachDelivery(t, func(t *testing.T, r *rig) {
		r.pg.SetStandbyNames("*")
		end := r.pg.OpenTransaction()
		r.start()
		var commits []walsender.Committed
		for n := range 75 {
			commits = append(commits, r.commit(outboxRow(n)))
			next := r.pg.OpenTransaction()
			end()
			end = next
			sleep(time.Second)
		}
		if want := commits[55].EndLSN; r.pg.Confirmed() < want {
			t.Errorf("the slot is at %s, want %s at least", r.pg.Confirmed(), want)
		}
		r.finishAfter(0)
	})
}

func TestUnderTheWildcardOnlyAStoreMakesConfirmationsRare(t *testing.T) {
	eachDelivery(t, func(t *testing.T, r *rig) {
		r.pg.SetStandbyNames("*")
		r.start()

		confirmed := map[string]bool{}
		for n := range 100 {
			r.commit(outboxRow(n))
			sleep(3 * time.Second)
			confirmed[r.pg.Confirmed().String()] = true
			r.mustHaveVerdict(flow.Flowing, "")
		}

		least, most := 5, 6
		if strings.HasSuffix(t.Name(), "without_a_store") {
			least, most = 100, 100
		}
		if got := len(confirmed); got < least || got > most {
			t.Errorf("got %d confirmations in five minutes, want %d to %d", got, least, most)
		}

		last := r.commit(outboxRow(100))
		sleep(3 * time.Second)
		defer r.pg.OpenTransaction()()
		r.finishAfter(0)
		if r.pg.Confirmed() < last.EndLSN {
			t.Errorf("after a stop beside an open transaction, the slot is at %s, want %s", r.pg.Confirmed(), last.EndLSN)
		}
	})
}

func TestUnderTheWildcardAnOpenTransactionDelaysOnlyTheConfirmation(t *testing.T) {
	eachDelivery(t, func(t *testing.T, r *rig) {
		r.pg.SetStandbyNames("*")
		rollBack := r.pg.OpenTransaction()
		start := r.pg.Confirmed()
		r.start()
		last := r.commit(outboxRow(0))
		sleep(10 * time.Minute)
		r.mustHaveVisible(1, "beside the open transaction")
		r.mustHaveVerdict(flow.Flowing, "")
		if s := r.bridge.Status(); !s.Ready || s.ConfirmedLag != 0 || s.Behind != 0 || r.pg.Confirmed() != start {
			t.Errorf("got the slot at %s and %+v, want %s and no lag", r.pg.Confirmed(), s, start)
		}
		r.finishAfter(0)
		hasStore := r.options.Checkpoint.Topic != ""
		if warns := strings.Contains(r.log.String(), "a second time"); warns == hasStore {
			t.Errorf("got a warning of duplicates: %t, with a store: %t", warns, hasStore)
		}

		r.options.Until = last.EndLSN
		r.again()
		r.start()
		if err := <-r.ended; err != nil {
			t.Fatal(err)
		}
		if hasStore {
			r.mustHaveVisible(1, "after a second run")
		}
		rollBack()
	})
}

// refuseLogins returns an edit that lets the server refuse ordinary connections while full is true.
func refuseLogins(full *atomic.Bool) func(*walsender.Config, *config.Config) {
	return func(c *walsender.Config, _ *config.Config) {
		c.Refuse = func(step walsender.Step, _ []byte) string {
			if step == walsender.SQLLogin && full.Load() {
				return pgerrcode.TooManyConnections
			}
			return ""
		}
	}
}

func TestEventsWaitWhilePostgresCannotBeAsked(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var full atomic.Bool
		r := newRig(t, time.Minute, refuseLogins(&full))
		r.pg.SetStandbyNames("standby")
		r.start()
		sleep(2 * time.Second)
		full.Store(true)
		r.commit(outboxRow(0))
		r.mustHaveVisible(1, "on a full server")

		r.pg.Sessions()[0].Terminate() // that of the watch
		r.commit(outboxRow(1))
		r.mustHaveVisible(1, "without a connection")
		if s := r.bridge.Status(); s.WaitsFor != "postgres" || !strings.Contains(s.Reason, pgerrcode.TooManyConnections) {
			t.Errorf("the status does not name the refusal: %+v", s)
		}
		full.Store(false)
		r.mustHaveVisible(2, "with a new connection")
		r.finishAfter(0)
	})
}

func TestASlowCheckOfTheCatalogDelaysNoEvent(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		r.pg.SetStandbyNames("standby")
		r.start()
		sleep(time.Second)
		r.pg.Handle("publication", func(string) walsender.Result {
			<-time.After(4 * time.Second)
			return walsender.Answer("16390/700", true, true, 180001, true, false)
		})
		r.migrations.Add(1)
		sleep(4500 * time.Millisecond) // into the next poll
		r.commit(outboxRow(0))
		sleep(200 * time.Millisecond)
		if s := r.bridge.Status(); s.Events != 1 {
			t.Errorf("got %d events after 200 ms, want 1", s.Events)
		}
		r.finishAfter(10 * time.Second)
	})
}

func TestAShutdownOfPostgresDrainsUnlessAnEventWaited(t *testing.T) {
	for _, names := range []string{"standby", "*"} {
		for waited, want := range map[time.Duration]int{0: 1, time.Second: 0} {
			eachDelivery(t, func(t *testing.T, r *rig) {
				r.pg.SetStandbyNames(names)
				r.start()
				sleep(2 * time.Second)
				r.pg.StopStandby()
				r.commit(outboxRow(0))
				sleep(waited)
				r.pg.Shutdown()
				sleep(2 * time.Second)
				if r.pg.Holder() != nil {
					t.Error("the shutdown still waits for walferry")
				}
				if drained := r.pg.Confirmed() == r.pg.WALEnd(); drained != (want == 1) {
					t.Errorf("after a wait of %s: the slot has all WAL: %t", waited, drained)
				}
				r.mustHaveVisible(want, "after the shutdown")
				r.finishAfter(0)
			})
		}
	}
}

// Behind a proxy that drains, pg_terminate_backend looks like a shutdown.
func TestASuspectedShutdownPublishesNothing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		var draining atomic.Bool
		dial := r.options.DialPostgres
		r.options.DialPostgres = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if draining.Load() {
				return nil, io.ErrUnexpectedEOF
			}
			return dial(ctx, network, addr)
		}
		r.bridge = r.newBridge(r.options)
		r.pg.SetStandbyNames("*")
		r.start()
		sleep(2 * time.Second)
		draining.Store(true)
		r.pg.Sessions()[0].Terminate() // that of the watch
		r.pg.StopStandby()
		r.commit()
		sleep(time.Minute)
		if r.pg.Holder() == nil {
			t.Error("the stream has ended, although no event waits")
		}

		r.commit(outboxRow(0))
		r.mustHaveVisible(0, "without an answer")
		if r.pg.Holder() != nil || r.pg.ReleasedByClients() != 0 {
			t.Error("walferry would delay a real shutdown, or has released a COMMIT")
		}
		r.finishAfter(0)
	})
}

func TestAShutdownEndsEvenWithoutItsSigns(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, func(_ *walsender.Config, cfg *config.Config) { cfg.Databases[0].ShutdownGrace = time.Hour })
		r.pg.SetStandbyNames("standby")
		r.start()
		sleep(2 * time.Second)
		r.seen.add(r.pg.AdvanceWAL(100))
		r.pg.Sessions()[0].Cut() // that of the watch
		r.pg.Shutdown()
		sleep(3 * time.Second)
		if r.pg.Holder() != nil {
			t.Error("the shutdown still waits for walferry")
		}
		r.finishAfter(0)
	})
}

func TestAFullServerKeepsNoConfirmationBack(t *testing.T) {
	t.Run("at a stop", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			var full atomic.Bool
			r := newRig(t, time.Minute, refuseLogins(&full))
			r.pg.SetStandbyNames("standby")
			r.start()
			sleep(2 * time.Second)
			full.Store(true)
			last := r.commit(outboxRow(0))
			r.finishAfter(10 * time.Millisecond)
			if r.pg.Confirmed() != last.EndLSN {
				t.Errorf("the slot is at %s, want %s", r.pg.Confirmed(), last.EndLSN)
			}
		})
	})
	t.Run("if the list names walferry", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			var full atomic.Bool
			r := newRig(t, time.Minute, refuseLogins(&full))
			r.pg.SetStandbyNames(`"walferry/walferry"`)
			r.pg.StopStandby()
			r.start()
			sleep(2 * time.Second)
			full.Store(true)
			r.pg.Sessions()[0].Terminate() // that of the watch
			last := r.commit(outboxRow(0))
			sleep(time.Second)
			if r.pg.Waits(last.Xid) {
				t.Error("the COMMIT still waits for walferry")
			}
			r.finishAfter(0)
		})
	})
}

// What is left in the socket after a crash may be the very transactions that the standby lacks.
func TestACrashOfPostgresDrainsNothing(t *testing.T) {
	eachDelivery(t, func(t *testing.T, r *rig) {
		r.pg.SetStandbyNames("standby")
		r.start()
		sleep(2 * time.Second)
		r.pg.StopStandby()
		r.commit(outboxRow(0))
		sleep(10 * time.Millisecond)
		r.pg.Crash()
		sleep(time.Second)
		if s := r.bridge.Status(); s.State == monitor.Streaming || strings.Contains(s.LastError, "shutting down") {
			t.Errorf("a second after the crash: got the state %s and the error %q", s.State, s.LastError)
		}
		r.mustHaveVisible(0, "after the crash")
		r.finishAfter(0)
	})
}
