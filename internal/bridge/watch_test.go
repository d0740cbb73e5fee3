package bridge

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/walsender"
	"github.com/walferry/walferry/internal/wal"
)

// A table that is taken out of the publication would be lost in silence.
func TestAChangedPublicationStopsTheBridge(t *testing.T) {
	for name, c := range map[string]struct {
		published, filtered bool
		unsent              walsender.JSON
	}{
		"table taken out": {false, false, ""},
		"row filter":      {true, true, ""},
		"column list":     {true, false, `{"aggregateid": ""}`},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newRig(t, time.Minute, nil)
				r.start()
				first := r.commit(outboxRow(0))
				if err := r.pg.WaitConfirmed(t.Context(), first.EndLSN); err != nil {
					t.Fatal(err)
				}
				r.table(c.published, c.filtered, c.unsent)
				r.migrations.Add(1)
				sleep(2 * wal.WatchInterval)
				select {
				case err := <-r.ended:
					r.ended <- err
					if classOf(err) != Fatal {
						t.Errorf("ended with %v, want a fatal error", err)
					}
				default:
					t.Errorf("still %s", r.bridge.Status().State)
				}
				_ = r.finish()
			})
		})
	}
}

// A check that never comes to its end, among too many tables say, would be blind without a word.
func TestChecksThatAreOverdueAreReported(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		registry := instrument(r.bridge)
		r.start()
		overdue := func(want string, log int) {
			t.Helper()
			since, metric := r.bridge.Status().UncheckedSince, scrape(t, registry)[`walferry_checks_overdue{database="shop"}`]
			if since.IsZero() != (want == "0") || metric != want || strings.Count(r.log.String(), "cannot be checked") != log {
				t.Errorf("unchecked since %s, metric %q, want %s and %d warnings; the log:\n%s", since, metric, want, log, r.log)
			}
		}
		r.pg.Handle("tables", func(string) walsender.Result {
			return walsender.Result{Err: walsender.Error("57014", "canceling statement")}
		})
		r.migrations.Add(1)
		sleep(wal.ChecksOverdue)
		overdue("0", 0)
		sleep(10 * wal.WatchInterval)
		overdue("1", 1)
		r.table(true, false, "")
		sleep(2 * wal.WatchInterval)
		overdue("0", 1)
		_ = r.finish()
	})
}

// shutdown_grace: 0s does not delay a shutdown; it must not hold it up for ever.
func TestAShutdownWithoutGrace(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, func(_ *walsender.Config, c *config.Config) { c.Databases[0].ShutdownGrace = 0 })
		release := r.holdProduce()
		r.start()
		r.commit(outboxRow(0))
		sleep(time.Second)
		r.pg.Shutdown()
		sleep(2 * time.Second)
		if r.pg.Holder() != nil {
			t.Error("the walsender is still held two seconds after the shutdown began")
		}
		release()
		_ = r.finish()
	})
}

// Within the grace what is in flight still counts.
func TestAcknowledgementsWithinTheGraceAreConfirmed(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		release := r.holdProduce()
		r.start()
		c := r.commit(outboxRow(0))
		sleep(time.Second)
		r.pg.Shutdown()
		sleep(2 * time.Second)
		release()
		sleep(time.Second)
		if got := r.pg.Confirmed(); got < c.EndLSN {
			t.Errorf("confirmed %s, want %s, which Kafka acknowledged within shutdown_grace", got, c.EndLSN)
		}
		_ = r.finish()
	})
}

// A standby's attempts are no restarts: they would set off an alert in every healthy pair.
func TestAStandbyDoesNotCountRestarts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		r.start()
		other := newRig(t, time.Minute, nil)
		other.pg.Close()
		other.pg = r.pg
		registry := instrument(other.bridge)
		other.start()
		sleep(time.Minute)
		for name, value := range scrape(t, registry) {
			if strings.HasPrefix(name, "walferry_session_restarts_total") && value != "0" {
				t.Errorf("%s %s", name, value)
			}
		}
		_ = other.finish()
		_ = r.finish()
	})
}

// A DSN of several hosts may lead SQL to the old primary and the stream to the new one.
func TestTheStreamIsOfTheServerThatWasChecked(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		r.server(2)
		r.start()
		r.commit(outboxRow(0))
		sleep(time.Minute)
		if s := r.bridge.Status(); s.State != monitor.Waiting || !strings.Contains(s.LastError, "different servers") {
			t.Errorf("%s: %q, want to wait", s.State, s.LastError)
		}
		r.server(1)
		sleep(time.Minute)
		if s := r.bridge.Status(); s.State != monitor.Streaming || r.bridge.monitor.Acknowledged.Load() != 1 {
			t.Errorf("%s after %d events, want to stream and 1", s.State, r.bridge.monitor.Acknowledged.Load())
		}
		_ = r.finish()
	})
}

// Another server behind the DSN than the one that streams says nothing of our slot.
func TestTheWatchEndsTheSessionWhenItMeetsAnotherServer(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		r.start()
		r.server(2)
		for _, session := range r.pg.Sessions() {
			if session != r.pg.Holder() {
				session.Terminate()
			}
		}
		sleep(r.bridge.options.Database.ShutdownGrace + 2*time.Second)
		if s := r.bridge.Status(); s.State != monitor.Waiting {
			t.Errorf("%s, want to wait", s.State)
		}
		_ = r.finish()
	})
}

// resumeConn calls interrupted before a read reports its deadline, and so before the session resumes the stream.
type resumeConn struct {
	net.Conn
	interrupted func()
}

func (c resumeConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.interrupted()
	}
	return n, err
}

// An Interrupt that comes just before Resume must not be lost.
func TestAnInterruptBeforeResumeIsNotLost(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		var armed atomic.Bool
		dial := r.options.DialPostgres
		r.options.DialPostgres = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			return resumeConn{conn, func() {
				if armed.Swap(false) {
					sleep(r.bridge.options.Database.DrainTimeout + time.Second) // the drain's end interrupts meanwhile
				}
			}}, err
		}
		r.bridge = r.newBridge(r.options)
		r.start()
		r.pg.Hold(3) // inside of a transaction
		r.commit(outboxRow(0), outboxRow(1), outboxRow(2))
		sleep(time.Second)
		armed.Store(true)
		r.stop()
		sleep(r.bridge.options.Database.DrainTimeout + 5*time.Second) // before a keepalive would wake it
		select {
		case err := <-r.ended:
			r.ended <- err
		default:
			t.Error("the bridge still waits 5 s after the drain has timed out")
			r.pg.Release()
		}
		_ = r.finish()
	})
}
