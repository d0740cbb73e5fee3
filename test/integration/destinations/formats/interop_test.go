//go:build interop

package formats

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// interopTools is where `make test-all PART=interop` puts Apicurio Registry and the packages for Python.
var interopTools = repo.Path(".cache/interop/")

// apicurio starts a real schema registry, and returns its URL.
func apicurio(t *testing.T) string {
	t.Helper()
	free, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = free.Close()
	port, log := free.Addr().(*net.TCPAddr).Port, &site.Transcript{}
	cmd := exec.CommandContext(t.Context(), "java", "-XX:TieredStopAtLevel=1", "-Dquarkus.http.host=127.0.0.1", fmt.Sprint("-Dquarkus.http.port=", port),
		"-jar", interopTools+"registry.jar")
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	url := fmt.Sprintf("http://127.0.0.1:%d/apis/ccompat/v6", port)
	client, _ := sr.NewClient(sr.URLs(url))
	world.Await(t, "the registry that `make test-all PART=interop` fetches", func() error {
		if _, err := client.Subjects(t.Context()); err != nil {
			return fmt.Errorf("%w\n%s", err, log)
		}
		return nil
	})
	return url
}

// Python encodes payloads and registers their schemas. After the bridge, Confluent's deserializers and the SDK of CloudEvents read the records.
func TestInterop(t *testing.T) {
	url := apicurio(t)
	w := formatWorld(t, fmt.Sprintf("url: %q", url), map[string]formatted{
		"avro":          {"bytea", "schema: {type: avro}, on_poison: dead_letter"},
		"framed":        {"bytea", "schema: {type: avro, framed: true}, on_poison: dead_letter"},
		"protobuf":      {"bytea", "schema: {type: protobuf, version: 1, message: '{type}'}"},
		"ce_binary":     {"jsonb", "format: cloudevents_binary"},
		"ce_structured": {"jsonb", "format: cloudevents_structured"},
		"ce_bytes":      {"bytea", "format: cloudevents_structured"},
	})
	w.Cfg.Kafka.DeadLetterTopic = w.Prefix + ".dead"
	python := func(action string) string {
		cmd := exec.CommandContext(t.Context(), interopTools+"python/bin/python", "testdata/interop.py", action, url, world.SharedKafka()[0], w.Prefix, t.TempDir())
		cmd.Stderr = os.Stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s", action, err, out)
		}
		return string(out)
	}
	w.Exec(`INSERT INTO avro (version, payload) VALUES (9, '')`)
	w.Refused("has no subject") // later it is a dead letter, for its version
	w.Exec(python("write"))
	if _, all := w.Commands().Doctor(0); strings.Count(all, "ok schemas") != 3 {
		t.Error(all)
	}
	w.DrainAll()
	t.Log("\n" + python("read"))
}
