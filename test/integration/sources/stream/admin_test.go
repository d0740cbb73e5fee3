package stream

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// What operators watch: the admin address and `walferry status` of the binary.
func TestAdminAddressAndStatus(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	addr := world.FreeAddr(t)
	path := w.ConfigFile(addr)
	statusBefore, _ := world.Walferry(t, "status", "--json", "--config", path).Exit(0)
	mustHaveReport(t, w, statusBefore, false)
	world.MustExit(t, 1, []string{"healthcheck", "--config", path})

	c := world.Walferry(t, "run", "--config", path)
	url := "http://" + addr
	world.AwaitAnswer(t, url+"/readyz", http.StatusOK)
	w.Order("k", "1")
	w.Exec(`SELECT pg_logical_emit_message(false, 'outbox', 'ignored')`)
	w.Exec(`SELECT pg_logical_emit_message(false, 'outbox', 'ignored')`)
	w.Order("k", "2")
	w.AwaitCaughtUp()
	if body := world.AwaitAnswer(t, url+"/readyz", http.StatusOK); body != "shop ready role=leader\n" {
		t.Errorf("/readyz says %q", body)
	}
	if body := world.AwaitAnswer(t, url+"/healthz", http.StatusOK); body != "ok\n" {
		t.Errorf("/healthz says %q", body)
	}
	world.MustExit(t, 0, []string{"healthcheck", "--config", path})
	world.MustExit(t, 0, []string{"healthcheck", "--url", url + "/readyz"})
	world.AwaitLines(t, url+"/metrics", []string{
		fmt.Sprintf(`walferry_events_published_total{database="shop",topic="%s.order"} 2`, w.Prefix),
		fmt.Sprintf(`walferry_published_bytes_total{database="shop",topic="%s.order"} `, w.Prefix),
		`walferry_commit_to_ack_seconds_count{database="shop"} 2`,
		`walferry_publish_latency_seconds_count{database="shop"} 2`,
		`walferry_inflight_events{database="shop"} 0`,
		`walferry_messages_ignored_total{database="shop"} 2`,
		`walferry_slot_confirmed_lag_bytes{database="shop"} `,
		`walferry_slot_restart_lag_bytes{database="shop"} `,
		`walferry_slot_wal_status{database="shop",status="reserved"} 1`,
		`walferry_state{database="shop",state="streaming"} 1`,
		`walferry_state{database="shop",state="failed"} 0`,
		`go_goroutines `, `process_resident_memory_bytes `,
	})
	version, _ := world.Walferry(t, "version").Exit(0) // make stamps the binary, go build does not
	_, metrics := site.Get(url + "/metrics")
	info := regexp.MustCompile(`(?m)^walferry_build_info\{commit="\w+",version="([^"]+)"\} 1$`).FindStringSubmatch(metrics)
	if info == nil || !strings.HasPrefix(version, "walferry "+info[1]) {
		t.Errorf("got the metric %q, want one for %s", info, version)
	}
	for _, method := range []string{http.MethodPost, http.MethodDelete} {
		request, err := http.NewRequestWithContext(t.Context(), method, url+"/status", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != http.StatusMethodNotAllowed {
			t.Errorf("%s /status answers %s", method, response.Status)
		}
	}
	if status, _ := site.Get(url + "/debug/pprof/"); status != http.StatusNotFound {
		t.Errorf("/debug/pprof/ answers %d", status)
	}

	running, _ := world.Walferry(t, "status", "--json", "--config", path).Exit(0)
	mustHaveReport(t, w, running, true)
	text, _ := world.Walferry(t, "status", "--config", path).Exit(0)
	for _, part := range []string{
		"shop: flowing\n", w.Prefix, "active true", "confirmed_flush_lsn", "restart_lsn", "streaming", "role leader", "in flight", "last event",
	} {
		if !strings.Contains(text, part) {
			t.Errorf("status does not say %q:\n%s", part, text)
		}
	}
	c.Terminate()
	if n := strings.Count(c.Stderr(), "pass true as the first argument of pg_logical_emit_message"); n != 1 {
		t.Errorf("the log names the ignored messages %d times, want once", n)
	}
	if lines := c.LogLines("walferry stopped"); len(lines) != 1 || lines[0]["events"] != 2.0 {
		t.Errorf("the end is not logged: %s", c.Stderr())
	}
}

// Without Kafka the process is alive, and not ready.
func TestNotReadyWithoutKafka(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Cfg.Kafka.Brokers = []string{"127.0.0.1:1"} // nobody listens there
	addr := world.FreeAddr(t)
	path := w.ConfigFile(addr)
	c := world.Walferry(t, "run", "--config", path)
	world.Await(t, "the reason", func() error {
		if status, body := site.Get("http://" + addr + "/readyz"); status != http.StatusServiceUnavailable || !strings.Contains(body, "shop not ready: waiting: ") || !strings.Contains(body, "127.0.0.1:1: connect: connection refused") {
			return fmt.Errorf("%d %s", status, body)
		}
		return nil
	})
	world.AwaitAnswer(t, "http://"+addr+"/healthz", http.StatusOK)
	world.MustExit(t, 0, []string{"healthcheck", "--config", path})
	world.MustExit(t, 1, []string{"healthcheck", "--url", "http://" + addr + "/readyz"}, "503")
	c.Terminate()
}

// mustHaveReport checks what `walferry status --json` prints of a healthy slot.
func mustHaveReport(t *testing.T, w *world.World, text string, running bool) {
	t.Helper()
	var reports []struct {
		Database string `json:"database"`
		Slot     struct {
			Name              string `json:"name"`
			Active            bool   `json:"active"`
			Holder            string `json:"holder"`
			WALStatus         string `json:"wal_status"`
			RestartLSN        string `json:"restart_lsn"`
			ConfirmedFlushLSN string `json:"confirmed_flush_lsn"`
			RestartLagBytes   *int64 `json:"restart_lag_bytes"`
			ConfirmedLagBytes *int64 `json:"confirmed_lag_bytes"`
			SafeWALSizeBytes  int64  `json:"safe_wal_size_bytes"`
		} `json:"slot"`
		Undelivered struct {
			OpenDeadLetters int `json:"open_dead_letters"`
			ParkedKeys      int `json:"parked_keys"`
		} `json:"undelivered"`
		Progress  json.RawMessage `json:"progress"`
		Behind    float64         `json:"seconds_behind"`
		Instances json.RawMessage `json:"instances"`
		Warnings  []string        `json:"warnings"`
		Bridge    *monitor.Status `json:"bridge"`
		Errors    []string        `json:"errors"`
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&reports); err != nil || len(reports) != 1 {
		t.Fatalf("status: %v: %s", err, text)
	}
	r := reports[0]
	slot := r.Slot
	if r.Database != "shop" || slot.Name != w.Prefix || slot.Active != running || slot.WALStatus != "reserved" ||
		slot.RestartLSN == "" || slot.ConfirmedFlushLSN == "" || slot.RestartLagBytes == nil || slot.ConfirmedLagBytes == nil || slot.SafeWALSizeBytes != -1 {
		t.Errorf("slot in the status: %s", text)
	}
	if !running {
		if r.Bridge != nil || len(r.Errors) != 1 || !strings.Contains(r.Errors[0], "no running walferry answers") {
			t.Errorf("status without a running bridge: %s", text)
		}
		return
	}
	if b := r.Bridge; b == nil || len(r.Errors) != 0 || b.State != monitor.Streaming || !b.Ready || b.Role != "leader" || b.Sessions != 1 {
		t.Errorf("status of the running bridge: %s", text)
	}
}
