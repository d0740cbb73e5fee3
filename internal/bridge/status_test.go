package bridge

import (
	"encoding/json"
	"errors"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/wal"
)

// ask sends a request to the admin API of some bridges.
// checkReady compares what /readyz says of the bridges; each text may be longer than the one that is wanted.
func checkReady(t *testing.T, code int, lines []string, bridges ...*Bridge) {
	t.Helper()
	answer, got := http.StatusOK, []string{}
	for _, b := range bridges {
		s := b.Status()
		if s.Ready {
			got = append(got, s.Database+" ready role="+s.Role)
			continue
		}
		answer, got = http.StatusServiceUnavailable, append(got, s.Database+" not ready: "+s.Reason)
	}
	if answer != code || !slices.EqualFunc(got, lines, strings.HasPrefix) {
		t.Errorf("ready is %d: %q, want %d: %q", answer, got, code, lines)
	}
}

func TestReadiness(t *testing.T) {
	start := func(r *rig) { r.start() }
	inFlight := func(d time.Duration) func(r *rig) {
		return func(r *rig) {
			r.start()
			r.commit(outboxRow(0))
			sleep(d)
		}
	}
	for _, test := range []struct {
		name    string
		held    bool // Kafka acknowledges nothing
		arrange func(r *rig)
		code    int
		line    string
	}{
		{"streaming", false, start, 200, "shop ready role=leader"},
		{"in flight for less than 30 s", true, inFlight(29 * time.Second), 200, "shop ready role=leader"},
		{"stalled", true, inFlight(31 * time.Second), 503, "shop not ready: Kafka does not acknowledge, 31s so far"},
		{"idle for two minutes", false, func(r *rig) {
			r.start()
			sleep(2 * time.Minute)
		}, 200, "shop ready role=leader"},
		{"draining", true, func(r *rig) {
			inFlight(time.Second)(r)
			r.stop()
			sleep(time.Second)
			if s := r.bridge.Status(); s.State != monitor.Draining || s.Inflight != 1 {
				r.t.Errorf("state %s with %d events in flight, want draining with 1", s.State, s.Inflight)
			}
		}, 200, "shop ready role=leader"},
		{"stopped", false, func(r *rig) {
			r.start()
			r.stop()
			sleep(time.Second)
		}, 503, "shop not ready: stopped"},
		{"waiting", false, func(r *rig) {
			r.start()
			r.pg.Crash()
			sleep(10 * time.Second)
		}, 503, "shop not ready: waiting: connect to Postgres: "},
		{"streaming again", false, func(r *rig) {
			r.start()
			r.pg.Crash()
			sleep(10 * time.Second)
			r.pg.Start(0)
			sleep(time.Minute)
		}, 200, "shop ready role=leader"},
		{"failed", false, func(r *rig) {
			r.failProduce(0, kerr.TopicAuthorizationFailed)
			inFlight(time.Second)(r)
		}, 503, "shop not ready: failed: publish event 7000/1/"},
		{"slot lost", false, func(r *rig) {
			r.slot("lost", "wal_removed")
			r.start()
		}, 503, `shop not ready: slot_lost: slot "walferry" is lost (wal_removed)`},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newRig(t, time.Minute, nil)
				checkReady(t, 503, []string{"shop not ready: starting"}, r.bridge)
				release := func() {}
				if test.held {
					release = r.holdProduce()
				}
				test.arrange(r)
				checkReady(t, test.code, []string{test.line}, r.bridge)
				release()
				_ = r.finish()
			})
		})
	}
}

func TestAStandbyIsReady(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r, standby := newRig(t, time.Minute, nil), newRig(t, time.Minute, nil)
		standby.pg.Close()
		standby.pg = r.pg
		r.start()
		standby.start()
		sleep(time.Second)
		checkReady(t, 200, []string{"shop ready role=leader", "shop ready role=standby"}, r.bridge, standby.bridge)
		if s := standby.bridge.Status(); s.Holder != "pid 1 application somebody" || s.Sessions != 0 {
			t.Errorf("the standby: %+v", s)
		}
		if err := r.finish(); err != nil {
			t.Fatal(err)
		}
		sleep(3 * time.Second)
		checkReady(t, 503, []string{"shop not ready: stopped", "shop ready role=leader"}, r.bridge, standby.bridge)
		if s := standby.bridge.Status(); s.Holder != "" || s.Sessions != 1 {
			t.Errorf("the standby that took over: %+v", s)
		}
		if err := standby.finish(); err != nil {
			t.Fatal(err)
		}
	})
}

// When a session ends, its walsender may hold the slot for another moment. That is no other instance.
func TestTheLastSessionIsNobodyElse(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r, next := newRig(t, time.Minute, nil), newRig(t, time.Minute, nil)
		next.pg.Close()
		next.pg = r.pg
		r.start()
		next.bridge.source.Succeed(r.bridge.source) // which knows the walsender
		next.start()
		sleep(time.Second)
		if s := next.bridge.Status(); s.State != monitor.Starting || strings.Contains(next.log.String(), "active elsewhere") {
			t.Errorf("state %s, log:\n%s", s.State, next.log)
		}
		sleep(downstream.OpenTimeout + backoffLast) // longer than a moment
		if s := next.bridge.Status(); s.State != monitor.OnStandby || s.Holder == "" {
			t.Errorf("state %s, holder %q, want to know who holds the slot", s.State, s.Holder)
		}
		r.finishAfter(0)
		sleep(3 * time.Second)
		if s := next.bridge.Status(); s.State != monitor.Streaming {
			t.Errorf("state %s once the slot is free, want streaming", s.State)
		}
		next.finishAfter(0)
	})
}

// A standby that Postgres waits for in vain is named, once in the log.
func TestAStandbyThatIsAwayIsNamed(t *testing.T) {
	const metric = `walferry_waits_for_standby{database="shop"}`
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		registry := instrument(r.bridge)
		r.start()
		r.waitsForStandby.Store(true)
		for i := range 4 { // for moments: what is sent is confirmed
			r.commit(outboxRow(i))
			sleep(wal.WatchInterval)
			checkReady(t, 200, []string{"shop ready role=leader"}, r.bridge)
		}
		sleep(3 * wal.WatchInterval)
		checkReady(t, 503, []string{"shop not ready: Postgres sends nothing until the standbys"}, r.bridge)
		if s := r.bridge.Status(); s.WaitsFor != "standby" || scrape(t, registry)[metric] != "1" {
			t.Errorf("waits for %q, metric %q", s.WaitsFor, scrape(t, registry)[metric])
		}
		r.waitsForStandby.Store(false)
		sleep(wal.WatchInterval)
		checkReady(t, 200, []string{"shop ready role=leader"}, r.bridge)
		if s := r.bridge.Status(); s.WaitsFor != "" || scrape(t, registry)[metric] != "0" {
			t.Errorf("waits for %q, metric %q", s.WaitsFor, scrape(t, registry)[metric])
		}
		for _, line := range []string{"Postgres sends nothing until", "events no longer wait for Postgres"} {
			if n := strings.Count(r.log.String(), line); n != 1 {
				t.Errorf("%q is logged %d times, want once", line, n)
			}
		}
		if err := r.finish(); err != nil {
			t.Fatal(err)
		}
	})
}

// An error that repeats is logged once a minute, and stays in the status.
func TestARepeatedErrorIsNotLoggedEachTime(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		r.start()
		sleep(time.Second)
		r.pg.Crash()
		sleep(5 * time.Minute) // a dozen sessions and more
		lines := strings.Count(r.log.String(), "session failed, trying again")
		if lines < 5 || lines > 7 {
			t.Errorf("%d log lines within five minutes, want two at first and then one a minute:\n%s", lines, r.log)
		}
		s := r.bridge.Status()
		if s.State != monitor.Waiting || s.LastError == "" || time.Since(s.LastErrorAt) > backoffLast+backoffLast/2 {
			t.Errorf("status %+v", s)
		}
		if err := r.finish(); err != nil {
			t.Fatal(err)
		}
	})
}

// A stop between two sessions warns of duplicates only if events were published.
func TestAStopBetweenSessions(t *testing.T) {
	for events := range 2 {
		bubble(t, func(t *testing.T) {
			r := newRig(t, time.Minute, nil)
			r.start()
			for i := range events {
				r.commit(outboxRow(i))
			}
			sleep(time.Second)
			r.pg.Crash()
			sleep(time.Minute)
			if err := r.finish(); err != nil {
				t.Fatal(err)
			}
			if warns := strings.Contains(r.log.String(), "may be duplicates"); warns != (events > 0) {
				t.Errorf("%d events published, warns of duplicates: %t", events, warns)
			}
		})
	}
}

// Without brokers the client warns for each of its attempts, and every session has new clients. A database whose sessions
// fail again and again says so a few times a minute, and which one it is.
func TestKafkasWarningsOfManySessionsAreFew(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		r.noKafka.Store(true)
		r.start()
		sleep(5 * time.Minute) // ten sessions
		lines, reminders := 0, 0
		for line := range strings.Lines(r.log.String()) {
			if strings.Contains(line, "a Kafka broker cannot be reached, trying again") && strings.Contains(line, `"addr":"`) {
				reminders++
			}
			if !strings.Contains(line, `"component":"kafka"`) || !strings.Contains(line, `"level":"warn"`) {
				continue
			}
			lines++
			if !strings.Contains(line, `"database":"shop"`) {
				t.Errorf("whose Kafka client says %s", line)
			}
		}
		if lines < 5 || lines > 30 {
			t.Errorf("%d warnings of Kafka's clients within five minutes, want 5 a minute at most:\n%s", lines, r.log)
		}
		if reminders < 4 || reminders > 6 {
			t.Errorf("%d lines say which broker cannot be reached, want one a minute", reminders)
		}
		_ = r.finish()
	})
}

func TestStatusAsJSON(t *testing.T) {
	always := []string{
		"database", "slot", "state", "role", "since", "ready", "sessions", "in_flight_events", "confirmed_lsn",
		"restart_lag_bytes", "confirmed_lag_bytes", "events", "seconds_behind", "dead_letters",
	}
	bubble(t, func(t *testing.T) {
		began := time.Now()
		r := newRig(t, time.Minute, nil)
		checkFields(t, r.bridge, append([]string{"reason"}, always...), monitor.Status{Database: "shop", Slot: "walferry", State: monitor.Starting, Role: "none"})
		r.start()
		c := r.commit(outboxRow(0))
		sleep(10 * time.Second)
		s := checkFields(t, r.bridge, append([]string{"wal_status", "progress", "last_event", "last_progress"}, always...), monitor.Status{
			Database: "shop", Slot: "walferry", State: monitor.Streaming, Role: "leader", Ready: true,
			Sessions: 1, Events: 1, ConfirmedLSN: c.EndLSN.String(), WALStatus: "reserved",
		})
		if s.LastEvent.Before(began.Add(-time.Second)) || s.Since.Before(began) || s.LastProgress.Before(s.Since) {
			t.Errorf("times of %+v, the test began at %s", s, began)
		}
		r.failProduce(0, kerr.TopicAuthorizationFailed)
		r.commit(outboxRow(1))
		sleep(time.Second)
		s = checkFields(t, r.bridge, append([]string{"last_event", "last_progress", "reason", "hint", "last_error", "last_error_at"}, always...), monitor.Status{
			Database: "shop", Slot: "walferry", State: monitor.Failed, Role: "none", Sessions: 1, Events: 1, ConfirmedLSN: c.EndLSN.String(),
		})
		if s.LastErrorAt.Before(s.LastProgress) || !strings.Contains(s.Reason, s.LastError) {
			t.Errorf("error of %+v", s)
		}
		_ = r.finish()
	})
}

func TestSecondsBehind(t *testing.T) {
	const metric = `walferry_seconds_behind{database="shop"}`
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		registry := instrument(r.bridge)
		r.start()
		check := func(want float64) {
			t.Helper()
			s, scraped := r.bridge.Status(), scrape(t, registry)[metric]
			if math.Abs(s.Behind-want) > 0.2 || scraped != strconv.FormatFloat(s.Behind, 'g', -1, 64) {
				t.Errorf("%g s behind, and the metric says %s, want %g", s.Behind, scraped, want)
			}
		}
		check(0)
		release := r.holdProduce()
		r.commit(outboxRow(0))
		sleep(10 * time.Second)
		r.commit(outboxRow(1))
		sleep(10 * time.Second)
		check(20)
		if s := r.bridge.Status(); s.Events != 0 || !s.LastEvent.IsZero() {
			t.Errorf("before Kafka acknowledges: %+v", s)
		}
		release()
		sleep(time.Second)
		check(0)
		if s := r.bridge.Status(); s.Events != 2 || time.Since(s.LastEvent) > 2*time.Second {
			t.Errorf("after Kafka has acknowledged: %+v", s)
		}
		if err := r.finish(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestANewSessionForgetsTheLagOfTheLast(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		r.start()
		sleep(time.Second)
		r.commit(outboxRow(0))
		r.finishAfter(time.Millisecond)
		sleep(100 * time.Second)
		r.start()
		for range 20 {
			sleep(50 * time.Millisecond)
			if s := r.bridge.Status(); s.Behind != 0 || s.Events != 1 {
				t.Errorf("got %g s behind after %d events, want 0 after 1", s.Behind, s.Events)
			}
		}
		r.finishAfter(time.Second)
	})
}

// In a backlog Kafka may be quicker than Postgres, so that there are moments without an event in flight.
func TestABacklogIsNotForgottenBetweenTwoTransactions(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		r.commit(outboxRow(0))
		sleep(10 * time.Minute)
		r.start()
		sleep(150 * time.Millisecond)
		if s := r.bridge.Status(); s.Inflight != 0 || s.Events != 1 || s.Behind < 600 {
			t.Errorf("%d events in flight, %d published, %g s behind, want 0, 1, and 600", s.Inflight, s.Events, s.Behind)
		}
		r.finishAfter(time.Second)
	})
}

// checkFields compares the fields of /status with those that are wanted, and the values of
// those that stand still. It returns what /status says.
func checkFields(t *testing.T, b *Bridge, fields []string, want monitor.Status) monitor.Status {
	t.Helper()
	answer, err := json.Marshal(b.Status())
	var raw map[string]any
	var s monitor.Status
	if err := errors.Join(err, json.Unmarshal(answer, &raw), json.Unmarshal(answer, &s)); err != nil {
		t.Fatalf("the status is %s: %v", answer, err)
	}
	slices.Sort(fields)
	if have := slices.Sorted(maps.Keys(raw)); !slices.Equal(have, fields) {
		t.Errorf("fields\n%q, want\n%q", have, fields)
	}
	still := s
	still.Since, still.LastProgress, still.LastEvent, still.LastErrorAt = time.Time{}, time.Time{}, time.Time{}, time.Time{}
	still.LastError, still.Reason, still.Hint, still.Progress = "", "", "", nil
	if still != want {
		t.Errorf("got  %+v\nwant %+v", still, want)
	}
	return s
}
