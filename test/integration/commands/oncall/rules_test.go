//go:build prometheus

package oncall

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(repo.Path(path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

const rulesFile = "deploy/prometheus/alerts.yml"

func alertNames(t *testing.T) (names []string) {
	t.Helper()
	for _, match := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(read(t, rulesFile), -1) {
		names = append(names, match[1])
	}
	if len(names) == 0 {
		t.Fatal("found no alerts")
	}
	return names
}

// startMonitor starts a Prometheus with the alerts as they are.
func startMonitor(t *testing.T, scrapeEvery time.Duration) *servers.Monitor {
	t.Helper()
	m, err := servers.Prometheus(t.Context(), read(t, rulesFile), scrapeEvery)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close() })
	return m
}

func promtool(t *testing.T, input string, args ...string) {
	t.Helper()
	program, err := servers.PrometheusProgram("promtool")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Stdin = repo.Path("."), strings.NewReader(input)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", args, err, output)
	}
}

func TestAlertRules(t *testing.T) {
	t.Parallel()
	const testsFile = "deploy/prometheus/alerts_test.yml"
	promtool(t, "", "check", "rules", rulesFile)
	promtool(t, "", "test", "rules", testsFile)
	tests := read(t, testsFile)
	for _, name := range alertNames(t) {
		for what, samples := range map[string]string{"fires": `\[\{`, "does not fire": `\[\]`} {
			if !regexp.MustCompile(`alertname="` + name + `".*exp_samples: ` + samples).MatchString(tests) {
				t.Errorf("no test shows when %s %s", name, what)
			}
		}
	}
}

func TestDashboardQueriesReturnData(t *testing.T) {
	t.Parallel()
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
		Templating struct {
			List []struct{ Type, Query string }
		}
	}
	m, s := startMonitor(t, time.Second), newScene(t, options{database: "audit: true, keep: 1h"})
	s.Check(json.Unmarshal([]byte(read(t, "deploy/grafana/walferry.json")), &dashboard))
	p := s.lead()
	s.Check(m.Scrape("walferry", p.Admin))
	s.Exec("SELECT pg_terminate_backend($1)", s.walsender()) // a session that fails
	s.begin()                                                // and a slot that grows
	s.Load(site.InsertOutbox, 20)
	variables := strings.NewReplacer("$job", "walferry", "$namespace", ".*", "$database", "shop", "$__rate_interval", "1m")
	queries := map[string]string{}
	for _, panel := range dashboard.Panels {
		if len(panel.Targets) == 0 {
			t.Errorf("panel %q has no query", panel.Title)
		}
		for _, target := range panel.Targets {
			queries[variables.Replace(target.Expr)] = panel.Title
		}
	}
	for _, v := range dashboard.Templating.List {
		metric, _, _ := strings.Cut(strings.TrimPrefix(v.Query, "label_values("), ",")
		if v.Type == "query" {
			queries[metric] = v.Query
		}
	}
	for query, title := range queries {
		site.Await(t, "data for "+title, func() error {
			found, err := m.Query(t.Context(), query)
			s.Check(err)
			if !slices.ContainsFunc(found, func(s servers.Series) bool { return s.Value[1] != "NaN" }) {
				return fmt.Errorf("%s returns %v", query, found)
			}
			return nil
		})
	}
	t.Logf("%d queries of %d panels return data", len(queries), len(dashboard.Panels))
	_, metrics := p.Get("/metrics")
	promtool(t, metrics, "check", "metrics")
}
