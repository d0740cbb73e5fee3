package instance

import (
	"testing"
	"time"

	"github.com/walferry/walferry/internal/health/monitor"
)

func TestAClaimLastsWhileItIsRenewed(t *testing.T) {
	for name, c := range map[string]struct {
		skew        time.Duration // of the leader's clock
		lastBeat    int           // in seconds
		state       monitor.State
		ends        int
		seemsToLead bool
	}{
		"killed":                     {0, 0, monitor.Streaming, 21, false},
		"killed, with a clock ahead": {time.Hour, 0, monitor.Streaming, 21, false},
		"killed long ago":            {-time.Minute, 0, monitor.Streaming, 0, false},
		"renewed":                    {0, 100, monitor.Streaming, 121, true},
		"with a clock behind":        {-9 * time.Second, 100, monitor.Blocked, 121, true},
		"a long drain":               {0, 100, monitor.Draining, 121, false},
	} {
		began := time.Now()
		at := func(second int) time.Time { return began.Add(time.Duration(second) * time.Second) }
		// It is silent because an instance on a cloned machine has its address.
		leader := Instance{Record: Record{Process: Process{ID: "a"}, Every: 10, Status: monitor.Status{Role: "leader", State: c.state}}, Silent: true}
		var claims Claims
		second, renewedLate := 0, false
		for ; second < 1000; second++ {
			leader.Seen = at(min(second-second%10, c.lastBeat)).Add(c.skew)
			claim := claims.update(List{leader}, at(second))
			if claim == nil {
				break
			}
			renewedLate = claim.RenewedAfter.After(at(75))
		}
		if second != c.ends || renewedLate != c.seemsToLead {
			t.Errorf("%s: got %d s and %t, want %d s and %t", name, second, renewedLate, c.ends, c.seemsToLead)
		}
	}
}
