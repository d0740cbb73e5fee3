//go:build speed

package oncall

import (
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// TestCostOfAStandby measures the CPU time of Postgres. Each deployment has its own server, and all run at once.
// A round is as long as a standby's wait between two attempts to open a session.
func TestCostOfAStandby(t *testing.T) {
	const release, rounds, round = "72e1db4f", 3, 30 * time.Second
	all := map[string]*servers.PG{}
	for name, binary := range map[string]string{"none": "", "today": site.Binary(t), release: site.Release(t, release)} {
		s := newScene(t, options{database: retains, pg: primaryOf(t, "18")})
		s.lead()
		all[name] = s.pg
		if binary != "" {
			s.Binary = binary
			s.Run().AwaitState("standby")
		}
	}
	<-time.After(round) // a new leader's checks follow each other quickly
	samples := site.Samples{}
	for range rounds {
		before := map[string]time.Duration{}
		for name, pg := range all {
			before[name] = servers.CPUTime(pg.PID())
		}
		<-time.After(round)
		cost := map[string]float64{}
		for name, pg := range all {
			cost[name] = 1000 * float64(servers.CPUTime(pg.PID())-before[name]) / float64(round)
			samples.Add("ms a second with a leader and the standby of "+name, cost[name])
		}
		samples.Add("ratio of the standbys alone", (cost["today"]-cost["none"])/(cost[release]-cost["none"]))
	}
	samples.Log(t)
}
