package compat

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
)

// Each version goes through the life of a slot on real servers, and must show at least what the release shows.
func TestExitCodesRoutesJSONAndMetrics(t *testing.T) {
	t.Parallel()
	keepsFacts(t, func(t *testing.T, v *version) facts {
		tour := tour{newWorldOnNewServer(t), v, facts{}}
		tour.publish()
		tour.poison()
		tour.loseSlot()
		if v == latest {
			contains(t, strings.Join(tour.missingIn(nil), "\n"), "exits with 0", "exits with 1", "exits with 64", "exits with 65",
				"exits with 66", "exits with 67", "exits with 68", "exits with 78")
		}
		return tour.facts
	}, "exits with 78", "GET /page.js", "status --json: [].slot.restart_lag_bytes is float64", "walferry_lost_offsets_total counter")
}

type tour struct {
	*world
	v *version
	facts
}

// see notes the exit code of a command, and the fields of the JSON that it prints.
func (t tour) see(when, command string) {
	t.Helper()
	p := t.start(t.v, strings.Fields(command)...)
	what := when + ": " + position.ReplaceAllString(command, "POSITION")
	t.add("%s exits with %d", what, p.Wait())
	t.addJSON(what, p.Stdout())
}

func (t tour) publish() {
	t.top = "unknown: 1"
	t.see("unknown key", "config validate")
	t.top, t.database = "", "retain: {max_bytes: 1GiB}"
	t.see("new", "run --unknown")
	t.see("new", "status --json")
	t.see("new", "doctor --json")
	t.see("new", "init")
	bridge := t.run(t.v, "streaming")
	t.insert("a1")
	t.awaitConfirmed(bridge)
	t.see("streaming", "checkpoint save s")
	t.insert("a2")
	t.awaitConfirmed(bridge)
	t.write("row.json", `{"id": "1", "aggregatetype": "order", "aggregateid": "a", "type": "Placed", "payload": {}}`)
	bridge.await("the first check of both slots", func() bool {
		_, status := t.get("/status")
		return strings.Contains(status, `"from_lsn"`) && strings.Contains(status, `"wal_status"`) && strings.Contains(status, `"last_event"`)
	})
	// If WAL waits at the first check, the verdict is unknown until the next one, and has other fields.
	bridge.await("the verdict flowing", func() bool {
		_, status := t.get("/status")
		return strings.Contains(status, `"flowing"`)
	})
	for _, command := range []string{
		"healthcheck", "status --json", "checkpoint show", "checkpoint list --json", "replay window --json", "replay --from s --to stdout",
		"replay --from s --in-place", "replay --from unknown", "route --sample row.json", "reconcile --json --metrics metrics.prom", "checkpoint forget s",
	} {
		t.see("streaming", command)
	}
	for _, route := range regexp.MustCompile(`"GET (/[^"{]*)`).FindAllStringSubmatch(latest.read(t.T, "internal/admin/admin.go"), -1) {
		head, body := t.get(route[1])
		t.add("GET %s answers %s", route[1], head)
		t.addJSON("GET "+route[1], body)
		t.addMetrics(body)
	}
	t.addMetrics(t.read("metrics.prom"))
	t.exec(`update outbox set payload = '{}' where id = 'a1'`)
	t.see("changed row", "reconcile --json --report defects.json")
	t.addJSON("report of reconcile", t.read("defects.json"))
	t.add("run exits with %d after SIGTERM", bridge.stop().Wait())
	t.see("stopped", "healthcheck")
}

func (t tour) poison() {
	t.insert("b1!")
	bridge := t.run(t.v, "failed")
	for _, path := range []string{"/healthz", "/readyz"} {
		head, _ := t.get(path)
		t.add("halted: GET %s answers %s", path, head)
	}
	t.see("halted", "status")
	t.add("halted: run exits with %d after SIGTERM", bridge.stop().Wait())
	t.see("halted", "dlq show")
	t.see("halted", "dlq add "+t.halt(t.v))
	t.catchUp(t.v).exits(0)
	t.see("dead letter", "dlq list --json")
	t.see("dead letter", "dlq retry")
	t.maxRecord = "8KiB"
	t.see("limit raised", "dlq retry")
}

func (t tour) loseSlot() {
	t.dropSlot()
	t.insert("c1")
	t.exec("select pg_create_logical_replication_slot('walferry', 'pgoutput')")
	t.see("another slot", "run")
	t.see("another slot", "recover --report recovered.json")
	t.addJSON("report of recover", t.read("recovered.json"))
	for _, topic := range []string{"events", "dead"} {
		for _, r := range t.records(topic) {
			for _, h := range r.Headers {
				t.add("records in %s have the header %s", topic, h.Key)
			}
		}
	}
	t.exec("alter system set max_slot_wal_keep_size = 0")
	t.exec("select pg_reload_conf()")
	for t.text("select wal_status from pg_replication_slots where slot_name = 'walferry'") != "lost" {
		t.exec("select pg_switch_wal()")
		t.exec("checkpoint")
	}
	t.see("slot lost", "run")
	t.see("slot lost", "status --json")
	t.see("slot lost", "drop --yes")
}

// eachLeaf visits the strings, numbers and booleans in the JSON values at the start of text.
func eachLeaf(text string, visit func(path string, value any)) {
	var walk func(string, any)
	walk = func(path string, value any) {
		switch value := value.(type) {
		case nil:
		case []any:
			for _, element := range value {
				walk(path+"[]", element)
			}
		case map[string]any:
			for name, member := range value {
				walk(path+"."+name, member)
			}
		default:
			visit(path, value)
		}
	}
	for decoder := json.NewDecoder(strings.NewReader(text)); ; {
		var value any
		if decoder.Decode(&value) != nil {
			return
		}
		walk("", value)
	}
}

// byTiming matches the fields that are there or not by chance, such as after a retry. TestDeclaredJSONFields covers them.
var byTiming = regexp.MustCompile(`\.(last_error|last_error_at|from_time|snapshot)$`)

func (f facts) addJSON(what, text string) {
	eachLeaf(text, func(path string, value any) {
		if !byTiming.MatchString(path) {
			f.add("%s: %s is %T", what, path, value)
		}
	})
}

var (
	metricLine = regexp.MustCompile(`(?m)^# TYPE walferry_.*|^walferry_\S+`)
	ownLabels  = regexp.MustCompile(`(topic|version|commit)="[^"]*"`)
)

// addMetrics notes types and series. Restarts are left to TestDocumentedMetrics: in a release, they have a series only if a session happens to fail.
func (f facts) addMetrics(text string) {
	for _, line := range metricLine.FindAllString(text, -1) {
		if !strings.Contains(line, "session_restarts") {
			f.add("metric %s", ownLabels.ReplaceAllString(line, "$1"))
		}
	}
}
