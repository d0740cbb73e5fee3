package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// planted is the latest release with a break of each kind. Each comparison must find those of its kind, which shows that it can fail.
// That does not depend on the working tree, so it runs only with all releases.
var planted = newVersion("planted", func() (string, error) {
	dir, err := checkOut(latest.name)
	if err != nil {
		return "", err
	}
	for _, edit := range []struct{ files, from, to string }{
		{"inbox/*.go", "Beginner", "Starter"},
		{"saga/*.go", "inbox.Beginner", "inbox.Starter"},
		{"saga/sagatest/*.go", "Beginner", "Starter"},
		{"saga/timer.go", "Every", "Period"},
		{"saga/engine.go", "t.Every", "t.Period"},
		{"saga/step.go", `json:"timeout_ns"`, `json:"timeout"`},
		{"consume/subscribe/subscribe.go", `"consume-omitted"`, `"consume-left-out"`},
		{"consume/subscribe/*.go", "WithInbox", "UsingInbox"},
		{"consume/*.go", "subscribe.WithInbox", "subscribe.UsingInbox"},
		{"consume/natsjs/bucket.go", `Bucket = "walferry_consumers"`, `Bucket = "consumers"`},
		{"consume/rabbitmq/*.go", "QueueArguments", "Arguments"},
		{"consume/webhook/*.go", "MaxBody", "BodyLimit"},
		{"cmd/walferry/main.go", "shadowCommand(p), ", ""},
		{"cmd/walferry/run.go", `"accept-gap"`, `"allow-gap"`},
		{"cmd/walferry/main.go", "exitConfig = 78", "exitConfig = 77"},
		{"internal/config/config.go", `yaml:"skip_replicated"`, `yaml:"skip"`},
		{"internal/config/config.go", "gzip|snappy|", "gzip|"},
		{"internal/admin/admin.go", "GET /page.js", "GET /script.js"},
		{"internal/health/monitor/status.go", `json:"waits_for,omitempty"`, `json:"-"`},
		{"internal/source/status.go", `json:"restart_lag_bytes"`, `json:"restart_lag_bytes,string"`},
		{"internal/bridge/metrics.go", "lost_offsets_total", "lost_total"},
		{"docs/reference/metrics.md", "lost_offsets_total", "lost_total"},
	} {
		if err := replaceIn(filepath.Join(dir, edit.files), edit.from, edit.to); err != nil {
			return "", err
		}
	}
	return dir, nil
})

func replaceIn(pattern, from, to string) error {
	paths, _ := filepath.Glob(pattern) // without a match, the break is not found, and a test says so
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err == nil {
			err = os.WriteFile(path, []byte(strings.ReplaceAll(string(text), from, to)), 0o600)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// facts are statements about a version that its users may rely on, such as "run --recover".
type facts map[string]bool

func (f facts) add(format string, args ...any) { f[fmt.Sprintf(format, args...)] = true }

func (f facts) missingIn(other facts) (missing []string) {
	for fact := range f {
		if !other[fact] {
			missing = append(missing, fact)
		}
	}
	slices.Sort(missing)
	return missing
}

// keepsFacts requires that all that is observed of the latest release is also observed today.
func keepsFacts(t *testing.T, observe func(*testing.T, *version) facts, plantedBreaks ...string) {
	released := observe(t, latest)
	t.Logf("%d facts of %s", len(released), latest.name)
	unbroken(t, func(t *testing.T, v *version) []string { return released.missingIn(observe(t, v)) }, plantedBreaks...)
}

// unbroken requires that breaks finds nothing today, and finds the planted breaks.
func unbroken(t *testing.T, breaks func(*testing.T, *version) []string, plantedBreaks ...string) {
	t.Run("today", func(t *testing.T) {
		t.Parallel()
		for _, b := range breaks(t, today) {
			t.Errorf("broken since %s: %s", latest.name, b)
		}
	})
	if !planted.runs() {
		return
	}
	t.Run("planted", func(t *testing.T) {
		t.Parallel()
		found := strings.Join(breaks(t, planted), "\n")
		t.Log(found)
		contains(t, found, plantedBreaks...)
	})
}

func contains(t *testing.T, got string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in:\n%s", want, got)
		}
	}
}

func lacks(t *testing.T, got, unwanted string) {
	t.Helper()
	if strings.Contains(got, unwanted) {
		t.Errorf("want no %q in:\n%s", unwanted, got)
	}
}
