//go:build engine

package compose_test

import (
	"context"
	"flag"
	"os/exec"
	"strings"
	"testing"
	"time"
)

var profilesFlag = flag.String("profiles", "", "profiles of docker-compose.yml, with commas between them")

// projectName differs from that in the file, so that the containers of a user's demo are left alone.
const projectName = "walferry-test"

// engine is the project in a Docker engine.
type engine struct {
	t        *testing.T
	profiles []string
}

func TestInAnEngine(t *testing.T) {
	e := engine{t, strings.FieldsFunc(*profilesFlag, func(r rune) bool { return r == ',' })}
	for _, args := range [][]string{{"compose", "version"}, {"info"}} {
		if output, err := exec.CommandContext(t.Context(), "docker", args...).CombinedOutput(); err != nil {
			t.Fatalf("`make compose` needs a Docker engine, and Compose 2.20 or later: docker %s: %v\n%s", strings.Join(args, " "), err, output)
		}
	}
	down := []string{"--profile", "*", "down", "--volumes", "--rmi", "local"}
	e.compose(down...) // what an interrupted run has left
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(e.compose("logs", "--no-color", "--tail", "15"))
		}
		e.compose(down...)
	})
	e.compose("up", "--build", "--detach")
	runScenario(t, e, e.profiles)
	e.compose("exec", "-T", "walferry", "/walferry", "healthcheck", "--config", "/etc/walferry/walferry.yaml")
}

// compose runs `docker compose`, and returns its standard output.
func (e engine) compose(args ...string) string {
	e.t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(e.t.Context()), 15*time.Minute) // the first start pulls and builds
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "docker", append([]string{"compose", "--project-name", projectName}, args...)...)
	cmd.Dir, cmd.Stderr, cmd.Env = root, &stderr, append(cmd.Environ(), "COMPOSE_PROFILES="+strings.Join(e.profiles, ","))
	output, err := cmd.Output()
	if err != nil {
		e.t.Fatalf("docker compose %s: %v\n%s%s", strings.Join(args, " "), err, output, &stderr)
	}
	return string(output)
}

func (e engine) up()                     { e.compose("up", "--detach") }
func (e engine) stop(services ...string) { e.compose(append([]string{"stop"}, services...)...) }

// logs asks the engine, because some versions of Compose put escape sequences before each line.
func (e engine) logs(service string) string {
	output, err := exec.CommandContext(e.t.Context(), "docker", "logs", projectName+"-"+service+"-1").CombinedOutput()
	if err != nil {
		e.t.Fatalf("docker logs of %s: %v\n%s", service, err, output)
	}
	return string(output)
}

func (e engine) walferry(service string, args ...string) string {
	return e.compose(append([]string{"exec", "-T", service, "walferry"}, args...)...)
}

func (e engine) query(sql string) string {
	return strings.TrimSpace(e.compose("exec", "-T", "postgres", "psql", "--username=postgres", "--dbname=shop", "-At", "--command", sql))
}
