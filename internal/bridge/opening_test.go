package bridge

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

func TestASessionThatHangsWithTheSlotIsGivenUp(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newCheckpointedRig(t, time.Second)
		var hung atomic.Bool
		over := make(chan struct{})
		defer close(over)
		r.pg.Handle("follow", func(string) walsender.Result {
			if !hung.Swap(true) {
				<-over
			}
			return walsender.Answer("public.outbox", 16400, true, 1000)
		})
		c := r.commit(outboxRow(0))
		r.start()
		sleep(downstream.OpeningLimit - time.Second)
		if s := r.bridge.Status(); s.State != monitor.Starting || r.pg.ActivePID() == "" {
			t.Fatalf("got the state %s and the holder %q, want a session that opens with the slot", s.State, r.pg.ActivePID())
		}
		sleep(2 * time.Second)
		if s := r.bridge.Status(); !strings.Contains(s.LastError, "not open in time") || r.pg.ActivePID() != "" {
			t.Errorf("got the error %q and the holder %q, want a timeout and a free slot", s.LastError, r.pg.ActivePID())
		}
		sleep(time.Minute)
		if got := r.pg.Confirmed(); got < c.EndLSN {
			t.Errorf("confirmed %s, want %s", got, c.EndLSN)
		}
		r.finishAfter(0)
	})
}

func TestAStreamThatDoesNotBeginNamesPoolers(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var r *rig
		r = newRig(t, time.Minute, func(c *walsender.Config, _ *config.Config) {
			c.OnQuery = func(_ string, statements []string) []walsender.Result {
				if len(statements) > 0 && strings.HasPrefix(statements[0], "START_REPLICATION") {
					r.streamMuted.Store(true)
				}
				return nil
			}
		})
		r.start()
		sleep(downstream.OpenTimeout + time.Second)
		if log := r.log.String(); !strings.Contains(log, "the DSN must name Postgres itself") {
			t.Errorf("the log has no hint:\n%s", log)
		}
		r.finishAfter(time.Minute)
	})
}
