//go:build helm

package helm_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
)

type service struct{ Environment map[string]string }

// services returns what Compose makes of the file with a profile.
func services(t *testing.T, profile string, env ...string) map[string]service {
	t.Helper()
	var warnings strings.Builder
	cmd := tool(t, "docker-compose", "--file", repo.Path("docker-compose.yml"), "--profile", profile, "config", "--format", "json")
	cmd.Env, cmd.Stderr = append(cmd.Env, env...), &warnings
	var file struct{ Services map[string]service }
	output, err := cmd.Output()
	if err != nil || warnings.Len() > 0 || json.Unmarshal(output, &file) != nil {
		t.Fatalf("profile %s: %v: %s%s", profile, err, &warnings, output)
	}
	return file.Services
}

func TestComposeTakesTheCollectorFromTheShell(t *testing.T) {
	const name = "OTEL_EXPORTER_OTLP_ENDPOINT"
	with, without := services(t, "observe", name+"=http://jaeger:4318")["walferry"], services(t, "*")["walferry"]
	if with.Environment[name] != "http://jaeger:4318" || without.Environment[name] != "" {
		t.Errorf("got %v and %v, want a collector only if the shell names it", with.Environment, without.Environment)
	}
}
