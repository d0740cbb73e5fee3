package compat

import (
	"errors"
	"io"
	"os/exec"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// process is a run of a binary. It is killed when its test ends.
type process struct{ *site.Process }

// start starts the walferry of v.
func (v *version) start(t *testing.T, dir string, args ...string) *process {
	t.Helper()
	return launch(t, must(v.binary())(t), dir, args...)
}

func launch(t *testing.T, binary, dir string, args ...string) *process {
	t.Helper()
	return launchWith(t, nil, binary, dir, args...)
}

// launchWith is launch with more environment variables than HOME.
func launchWith(t *testing.T, env []string, binary, dir string, args ...string) *process {
	t.Helper()
	cmd := exec.Command(binary, args...)
	cmd.Dir = dir
	cmd.Env = append([]string{"HOME=" + dir}, env...)
	return &process{site.Launch(t, cmd, io.Discard)}
}

// exits waits for the exit code. Its failure names the binary, and so the version.
func (p *process) exits(want int) *process {
	p.T.Helper()
	if got := p.Wait(); got != want {
		p.T.Fatalf("%s: got exit code %d, want %d", p.Cmd, got, want)
	}
	return p
}

func (p *process) signal(s syscall.Signal) *process {
	p.T.Helper()
	check(p.T, p.Cmd.Process.Signal(s))
	return p
}

func (p *process) stop() *process { return p.signal(syscall.SIGTERM) }

// await waits for a state that p has to bring about while it runs.
func (p *process) await(what string, reached func() bool) {
	p.T.Helper()
	site.Await(p.T, what, func() error {
		ended := p.Ended()
		if reached() {
			return nil
		}
		if ended {
			p.T.Fatalf("%s has ended before %s", p.Cmd, what)
		}
		return errors.New("it is not reached")
	})
}
