// Package compat compares the working tree with the releases, which it builds from the history of the repository. `make compat` runs it.
//
// What the latest release's docs show must keep working, and users can go back to that release.
// What any release has stored must open.
package compat

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const module = "github.com/walferry/walferry"

// scratch is a directory for source trees and binaries.
var scratch string

func TestMain(m *testing.M) {
	var err error
	if scratch, err = os.MkdirTemp("", "walferry-compat-"); err != nil {
		panic(err)
	}
	site.AtExit(func() error { return os.RemoveAll(scratch) })
	os.Exit(site.Main(m))
}

// buildEnv lets all source trees share Go's build cache.
func buildEnv() []string {
	return append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off", "GOFLAGS="+os.Getenv("GOFLAGS")+" -trimpath -buildvcs=false")
}

// output runs a program in dir, and returns its standard output.
func output(dir, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, buildEnv(), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return string(out), err
}

// must(f())(t) returns the result of f, or ends the test with its error.
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return value
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
