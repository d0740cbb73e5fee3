package monitor

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/health/flow"
)

func TestTheVerdictAgreesWithTheSession(t *testing.T) {
	for want, s := range map[string]Status{
		"flowing": {State: Streaming, Role: "leader"},
		"stalled by broker: the broker does not acknowledge": {State: Streaming, Role: "leader", Inflight: 1},
		"stalled by broker: no queue":                        {State: Blocked, Role: "leader", Reason: "no queue"},
		"stalled by standby_server: it is down":              {State: Streaming, Role: "leader", WaitsFor: "standby", Reason: "it is down"},
		"unknown: the last session has failed: refused":      {State: Waiting, LastError: "refused"},
		"halted: a gap": {State: InGap, LastError: "a gap"},
	} {
		s.Progress = &flow.Judgement{Verdict: flow.Flowing}
		if got := Verdict(&s); got.Sentence() != want || got.Alarming() == (want == "flowing") {
			t.Errorf("got %+v, want %s", got, want)
		}
	}
}

func TestTheLagOfAHalt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ago := func(seconds time.Duration) time.Time { return time.Now().Add(-seconds * time.Second) }
		for name, test := range map[string]struct {
			restarted bool
			last      backlog
			want      float64
		}{
			"long after a backlog": {false, backlog{ago(3600), ago(600)}, 60},
			"inside of a backlog":  {false, backlog{ago(3600), ago(58)}, 3600},
			"after a restart":      {true, backlog{}, 900},
		} {
			s := Status{State: Failed, Local: Local{Stored: &Stored{Moved: ago(900)}}}
			s.addLag(&flow.Report{Lag: flow.Lag{Since: ago(60), Seen: ago(1), Longer: test.restarted}}, test.last)
			if s.Behind != test.want {
				t.Errorf("%s: got %g s behind, want %g", name, s.Behind, test.want)
			}
		}
	})
}
