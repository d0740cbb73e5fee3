package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// stallLimit is how long a wait may go without progress.
const stallLimit = 2 * time.Minute

// process is a run of a binary. It is killed when its test ends.
type process struct {
	t    *testing.T
	cmd  *exec.Cmd
	done chan struct{}
}

func (v *version) start(t *testing.T, dir string, args ...string) *process {
	t.Helper()
	p := &process{t, exec.CommandContext(t.Context(), must(v.binary())(t), args...), make(chan struct{})}
	stdout, stderr := must(os.CreateTemp(dir, "stdout"))(t), must(os.CreateTemp(dir, "stderr"))(t)
	defer stdout.Close()
	defer stderr.Close()
	p.cmd.Dir, p.cmd.Env, p.cmd.Stdout, p.cmd.Stderr = dir, []string{"HOME=" + dir}, stdout, stderr
	check(t, p.cmd.Start())
	go func() {
		_ = p.cmd.Wait() // ProcessState has the result
		close(p.done)
	}()
	t.Cleanup(func() {
		if <-p.done; t.Failed() {
			t.Logf("%s %s: %s\n%.4000s", v.name, args, p.cmd.ProcessState, p.output())
		}
	})
	return p
}

func (p *process) stdout() string {
	return string(must(os.ReadFile(p.cmd.Stdout.(*os.File).Name()))(p.t))
}

// output returns standard output and standard error, as far as they are written.
func (p *process) output() string {
	return p.stdout() + string(must(os.ReadFile(p.cmd.Stderr.(*os.File).Name()))(p.t))
}

// whileWorking returns a context that ends when the process has used no CPU time for stallLimit.
func (p *process) whileWorking() (context.Context, context.CancelFunc) {
	return patience.Context(context.WithoutCancel(p.t.Context()), stallLimit, func() string { return fmt.Sprint(servers.Work(p.cmd.Process.Pid)) })
}

// wait returns the exit code.
func (p *process) wait() int {
	p.t.Helper()
	ctx, cancel := p.whileWorking()
	defer cancel()
	select {
	case <-p.done:
	case <-ctx.Done():
		p.t.Fatalf("%s still runs: %v", p.cmd, context.Cause(ctx))
	}
	return p.cmd.ProcessState.ExitCode()
}

func (p *process) exits(want int) *process {
	p.t.Helper()
	if got := p.wait(); got != want {
		p.t.Fatalf("%s: got exit code %d, want %d", p.cmd, got, want)
	}
	return p
}

func (p *process) signal(s syscall.Signal) *process {
	p.t.Helper()
	check(p.t, p.cmd.Process.Signal(s))
	return p
}

func (p *process) stop() *process { return p.signal(syscall.SIGTERM) }

// await waits for a state that p has to bring about while it runs.
func (p *process) await(what string, reached func() bool) {
	p.t.Helper()
	ctx, cancel := p.whileWorking()
	defer cancel()
	for !reached() {
		select {
		case <-p.done:
			p.t.Fatalf("%s has ended before %s", p.cmd, what)
		case <-ctx.Done():
			p.t.Fatalf("waited in vain for %s", what)
		case <-time.After(100 * time.Millisecond):
		}
	}
}
