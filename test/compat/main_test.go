// Package compat compares the working tree with the releases, which it builds from the history of the repository. `make compat` runs it.
// It uses only what users have: the binary and the public packages.
package compat

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

const module = "github.com/walferry/walferry"

var (
	first    = release("4f91ac5")
	second   = release("53e50a4")
	latest   = release("9855163")
	releases = []*version{first, second, latest}
	today    = newVersion("today", func() (string, error) { return filepath.Abs("../..") })

	scratch string // a directory for source trees and binaries
	broker  *servers.Broker
)

// kafkaAddr starts the broker when the first test needs it.
var kafkaAddr = sync.OnceValues(func() (_ string, err error) {
	if broker, err = servers.Kafka(context.Background(), servers.KafkaOptions{Properties: map[string]string{"num.partitions": "1"}}); err != nil {
		return "", err
	}
	return broker.Addr(), nil
})

func TestMain(m *testing.M) {
	var err error
	if scratch, err = os.MkdirTemp("", "walferry-compat-"); err != nil {
		panic(err)
	}
	m.Run()
	if broker != nil {
		broker.Close()
	}
	_ = os.RemoveAll(scratch)
}

// version is a source tree of walferry and its binary. Each is made when a test first needs it.
type version struct {
	name        string
	dir, binary func() (string, error)
}

func newVersion(name string, dir func() (string, error)) *version {
	v := &version{name: name, dir: sync.OnceValues(dir)}
	v.binary = sync.OnceValues(func() (string, error) {
		path := filepath.Join(scratch, "walferry-"+name)
		dir, err := v.dir()
		if err == nil {
			_, err = output(dir, "go", "build", "-o", path, "./cmd/walferry")
		}
		return path, err
	})
	return v
}

func release(commit string) *version {
	return newVersion(commit, func() (string, error) { return checkOut(commit) })
}

// checkOut writes the files of a commit to a new directory.
func checkOut(commit string) (string, error) {
	dir, err := os.MkdirTemp(scratch, commit)
	if err != nil {
		return "", err
	}
	if _, err := output("../..", "git", "archive", "--output", dir+".tar", commit); err != nil {
		return "", fmt.Errorf("release %s needs a clone with its history (hint: git fetch --unshallow): %w", commit, err)
	}
	_, err = output(dir, "tar", "-xf", dir+".tar")
	return dir, err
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

// read returns a file of the source tree.
func (v *version) read(t *testing.T, path string) string {
	t.Helper()
	return string(must(os.ReadFile(filepath.Join(must(v.dir())(t), path)))(t))
}

// eachRelease runs a parallel subtest for each release.
func eachRelease(t *testing.T, test func(t *testing.T, old *version)) {
	eachReleaseFrom(t, first, test)
}

// eachReleaseFrom is eachRelease for a feature that came with the release oldest.
func eachReleaseFrom(t *testing.T, oldest *version, test func(t *testing.T, old *version)) {
	t.Parallel()
	for _, old := range releases[slices.Index(releases, oldest):] {
		t.Run(old.name, func(t *testing.T) {
			t.Parallel()
			test(t, old)
		})
	}
}
