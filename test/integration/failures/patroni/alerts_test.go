//go:build patroni

package patroni

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// startMonitor lets a Prometheus with the real rules scrape both instances. It scrapes often, so that it also sees short states.
func (s *stack) startMonitor() {
	rules, err := os.ReadFile(repo.Path("deploy/prometheus/alerts.yml"))
	s.Check(err)
	s.monitor, err = servers.Prometheus(s.T.Context(), string(rules), 2*time.Second)
	s.Check(err)
	s.T.Cleanup(func() { s.Check(s.monitor.Close()) })
	for _, p := range s.instances {
		s.Check(s.monitor.Scrape("walferry", p.Admin))
	}
	s.awaitSeries("sum(up) == 2")
}

func (s *stack) series(expression string) []servers.Series {
	found, err := s.monitor.Query(s.T.Context(), expression)
	s.Check(err)
	return found
}

// awaitSeries waits until an expression has a result.
func (s *stack) awaitSeries(expression string) {
	s.T.Helper()
	s.await(expression, func() error {
		if len(s.series(expression)) == 0 {
			return fmt.Errorf("the active alerts are %v", s.alertNames("ALERTS"))
		}
		return nil
	})
}

func (s *stack) alertNames(expression string) (names []string) {
	for _, series := range s.series(expression) {
		names = append(names, series.Metric["alertname"])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (s *stack) brokenSessions() int {
	count, err := strconv.Atoi(fmt.Sprint(s.series("sum(last_over_time(walferry_sessions_broken_total[1m]))")[0].Value[1]))
	s.Check(err)
	return count
}

// expectAlerts fails if an alert that is not deserved has fired since a time.
func (s *stack) expectAlerts(since time.Time, deserved []string) {
	s.T.Helper()
	if s.brokenSessions() >= 5 { // the steps follow each other within minutes
		deserved = append(slices.Clone(deserved), "WalferryRestarts")
	}
	fired := s.alertNames(fmt.Sprintf(`present_over_time(ALERTS{alertstate="firing"}[%dms])`, time.Since(since).Milliseconds()+1))
	s.T.Logf("alerts: %v", fired)
	for _, name := range fired {
		if !slices.Contains(deserved, name) {
			s.T.Errorf("%s has fired, want at most %v", name, deserved)
		}
	}
}
