package monitor

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/health/flow"
)

// The guard has seen WAL wait for 10 seconds, and the checkpoint is 900 seconds old.
func TestUnreadWALIsALagOnlyIfTheBridgeIsHeldUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ago := func(seconds time.Duration) time.Time { return time.Now().Add(-seconds * time.Second) }
		for name, test := range map[string]struct {
			status    Status
			verdict   flow.Verdict
			restarted bool
			want      float64
		}{
			"a start":             {Status{State: Starting}, flow.Unknown, true, 0},
			"a slow first read":   {Status{State: Streaming, Since: ago(10)}, flow.Unknown, true, 0},
			"a takeover":          {Status{State: Streaming, Since: ago(2)}, flow.Flowing, false, 0},
			"a start that hangs":  {Status{State: Starting}, flow.Stalled, true, 900},
			"a large transaction": {Status{State: Streaming, Since: ago(10)}, flow.Decoding, true, 900},
			"a silent walsender":  {Status{State: Streaming, Since: ago(600)}, flow.Flowing, false, 10},
			"a missing standby":   {Status{State: Streaming, WaitsFor: "standby"}, flow.Unknown, true, 900},
			"a failed session":    {Status{State: Waiting}, flow.Unknown, true, 900},
			"a halt":              {Status{State: Failed}, flow.Unknown, true, 900},
			"a pause":             {Status{State: Paused}, flow.Paused, true, 900},
			"polled rows":         {Status{State: Starting, Polls: true}, flow.Unknown, false, 10},
		} {
			s := test.status
			s.Local.Stored = &Stored{Moved: ago(900)}
			lag := flow.Lag{Since: ago(10), Seen: ago(1), Longer: test.restarted}

			s.addLag(&flow.Report{Progress: flow.Judgement{Verdict: test.verdict}, Lag: lag}, backlog{})
			if s.Behind != test.want {
				t.Errorf("%s: got %g s behind, want %g", name, s.Behind, test.want)
			}
		}
	})
}
