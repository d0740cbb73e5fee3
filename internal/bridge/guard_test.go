package bridge

import (
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

func (r *rig) mustJudge(verdict flow.Verdict, side flow.Side) monitor.Status {
	r.t.Helper()
	s := r.bridge.Status()
	if !s.Progress.Is(verdict) || s.Progress.Side != side {
		r.t.Errorf("got %+v in state %s, want %s %s", s.Progress, s.State, verdict, side)
	}
	return s
}

func TestTheGuardNamesABrokerThatDoesNotAnswer(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newCheckpointedRig(t, time.Second)
		registry := instrument(r.bridge)
		r.start()
		sleep(10 * time.Minute)
		r.mustJudge(flow.Flowing, "")
		release := r.holdProduce()
		r.commit(outboxRow(0))
		sleep(50 * time.Second)
		r.mustJudge(flow.Stalled, flow.Broker)
		if got := scrape(t, registry)[`walferry_stalled{database="shop",side="broker"}`]; got != "1" {
			t.Errorf("the metric is %q, want 1", got)
		}
		release()
		sleep(time.Minute)
		r.mustJudge(flow.Flowing, "")
		r.finishAfter(0)
		if log := r.log.String(); strings.Count(log, "stalled: ") != 1 || strings.Count(log, "events move again") != 1 {
			t.Errorf("want the stall and its end once each:\n%s", log)
		}
	})
}

func TestTheGuardNamesASilentWalsender(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		r.start()
		r.streamMuted.Store(true)
		r.commit(outboxRow(0))
		sleep(50 * time.Second)
		if s := r.mustJudge(flow.Stalled, flow.Walsender); s.Ready || !strings.Contains(s.Hint, "pg_terminate_backend("+r.pg.ActivePID()+")") {
			t.Errorf("ready %t, hint %q", s.Ready, s.Hint)
		}
		sleep(time.Minute) // the next session hears again
		r.mustJudge(flow.Flowing, "")
		r.finishAfter(0)
	})
}

func TestTheGuardDoesNotVouchForWhatItCannotSee(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, time.Minute, nil)
		registry := instrument(r.bridge)
		r.start()
		r.muted.Store(true)
		sleep(40 * time.Second)
		r.mustJudge(flow.Unknown, "")
		if got, ok := scrape(t, registry)[`walferry_stalled{database="shop",side="walsender"}`]; ok {
			t.Errorf("the metric is %s, want none", got)
		}
		r.muted.Store(false)
		sleep(2 * time.Minute)
		r.mustJudge(flow.Flowing, "")
		r.finishAfter(0)
	})
}

func TestAHaltNamesTheCommandThatEndsIt(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newHaltingRig(t)
		r.start()
		r.commit(walsender.Row(outboxRelation, badRow("no topic")))
		sleep(time.Minute)
		want := "`walferry dlq add --database shop " + r.poisoned().Note.Position + "` makes the event with id \"id-x\" a dead letter"
		if s := r.mustJudge(flow.Stalled, flow.Bridge); !strings.Contains(s.Hint, want) {
			t.Errorf("got the hint %q, want %q", s.Hint, want)
		}
		_ = r.finish()
	})
}
