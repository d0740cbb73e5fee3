package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// reconcile is refused with a broker that cannot be read back. So only the code of the other brokers, and that of the command, may advise it.
func TestHintsForAnyBrokerDoNotNameReconcile(t *testing.T) {
	readable := []string{
		"cmd/walferry/reconcile.go", "bridge/reconcile/", "internal/ops/reconcile/", "internal/ops/repair/", "internal/testkit/",
		"sink/kafka/", "checkpoint/kafkastore/", "internal/impl/broker/kafka/", "internal/impl/broker/nats/",
	}
	advice := regexp.MustCompile(`(?m)^[^/]*".*(walferry reconcile|audit --repair).*`)
	for _, folder := range []string{"cmd/walferry", "bridge", "checkpoint", "internal", "replication", "route", "sink"} {
		err := filepath.WalkDir("../../"+folder, func(path string, _ fs.DirEntry, err error) error {
			name := strings.TrimPrefix(path, "../../")
			shipped := strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go")
			if err != nil || !shipped || slices.ContainsFunc(readable, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
				return err
			}
			source, err := os.ReadFile(path)
			for line := range strings.Lines(string(source)) {
				if advice.MatchString(line) {
					t.Errorf("%s: %s", name, strings.TrimSpace(line))
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
