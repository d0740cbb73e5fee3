package servers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Monitor is a Prometheus.
type Monitor struct{ *daemon }

// PrometheusProgram returns the path of prometheus or promtool, which test/servers/prometheus.sh installs.
func PrometheusProgram(name string) (string, error) {
	home, err := neighbour("prometheus", nil)
	if err != nil {
		return "", fmt.Errorf("run `sh test/servers/prometheus.sh`: %w", errors.Unwrap(err))
	}
	return filepath.Join(home, "usr", "bin", name), nil
}

// Prometheus starts one with the text of a file of rules, and without targets. The caller must call Close.
func Prometheus(ctx context.Context, rules string, scrapeEvery time.Duration) (*Monitor, error) {
	program, err := PrometheusProgram("prometheus")
	if err != nil {
		return nil, err
	}
	d, err := newDaemon(1)
	if err != nil {
		return nil, err
	}
	m := &Monitor{d}
	err = errors.Join(d.write("rules.yml", rules), d.write("prometheus.yml", fmt.Sprintf(`global: {scrape_interval: %s}
rule_files: [rules.yml]
scrape_configs: [{job_name: files, file_sd_configs: [{files: ['*.json'], refresh_interval: 1s}]}]
`, scrapeEvery)))
	if err == nil {
		err = d.start(ctx, d.command(program, "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+d.ports[0].addr()),
			func(ctx context.Context) error {
				_, err := m.Query(ctx, "up")
				return err
			})
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return m, nil
}

// Scrape adds a target, host:port, to a job.
func (m *Monitor) Scrape(job, target string) error {
	name := strings.ReplaceAll(target, ":", "-")
	if err := m.write(name, fmt.Sprintf(`[{"targets": [%q], "labels": {"job": %q}}]`, target, job)); err != nil {
		return err
	}
	return os.Rename(m.path(name), m.path(name+".json"))
}

// Series is a result of a query.
type Series struct {
	Metric map[string]string
	Value  [2]any // the time, and the value as text
}

// Query evaluates an expression now.
func (m *Monitor) Query(ctx context.Context, expression string) ([]Series, error) {
	var data struct{ Result []Series }
	err := m.get(ctx, "query?query="+url.QueryEscape(expression), &data)
	return data.Result, err
}

// Alert is an alert that is pending or firing.
type Alert struct {
	Labels, Annotations map[string]string
	State               string
}

// Alerts returns the active alerts.
func (m *Monitor) Alerts(ctx context.Context) ([]Alert, error) {
	var data struct{ Alerts []Alert }
	err := m.get(ctx, "alerts", &data)
	return data.Alerts, err
}

func (m *Monitor) get(ctx context.Context, path string, data any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.ports[0].addr()+"/api/v1/"+path, http.NoBody)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer := struct {
		Error string
		Data  any
	}{Data: data}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil || answer.Error != "" {
		return errors.Join(fmt.Errorf("prometheus answers %s: %s", response.Status, answer.Error), err)
	}
	return nil
}
