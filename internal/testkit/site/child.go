package site

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// Transcript collects output while it is read.
type Transcript struct {
	mu   sync.Mutex
	text []byte
}

func (t *Transcript) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, p...)
	return len(p), nil
}

func (t *Transcript) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.text)
}

// Child is a started program. Tests use a [Process], which also ends with its test.
type Child struct {
	Cmd  *exec.Cmd
	Done chan struct{} // is closed when the process has ended

	stdout, stderr, output Transcript
}

// Spawn starts a prepared command: it is how each test starts walferry. It collects the output, and copies it to also.
// A stream that the command already directs elsewhere, such as into a pipe, is left alone.
func Spawn(cmd *exec.Cmd, also io.Writer) (*Child, error) {
	c := &Child{Cmd: cmd, Done: make(chan struct{})}
	if cmd.Stdout == nil {
		cmd.Stdout = io.MultiWriter(&c.stdout, &c.output, also)
	}
	if cmd.Stderr == nil {
		cmd.Stderr = io.MultiWriter(&c.stderr, &c.output, also)
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = cmd.Wait() // the caller judges the exit code
		close(c.Done)
	}()
	return c, nil
}

// Stdout returns the standard output so far.
func (c *Child) Stdout() string { return c.stdout.String() }

// Stderr returns the standard error so far.
func (c *Child) Stderr() string { return c.stderr.String() }

// Output returns standard output and standard error so far.
func (c *Child) Output() string { return c.output.String() }

// PID returns the process ID.
func (c *Child) PID() int { return c.Cmd.Process.Pid }

// Ended reports whether the process has ended.
func (c *Child) Ended() bool {
	select {
	case <-c.Done:
		return true
	default:
		return false
	}
}

// AwaitEnd waits for the end of the process. It returns an error after limit without progress. Output and CPU time count as progress.
func (c *Child) AwaitEnd(ctx context.Context, limit time.Duration) error {
	progress := func() string { return fmt.Sprint(len(c.Output()), servers.Work(c.PID())) }
	ctx, cancel := patience.Context(ctx, limit, progress)
	defer cancel()
	select {
	case <-c.Done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Signal sends a signal, unless the process has ended.
func (c *Child) Signal(signal syscall.Signal) { _ = c.Cmd.Process.Signal(signal) }

// Kill ends the process at once.
func (c *Child) Kill() {
	c.Signal(syscall.SIGKILL)
	<-c.Done
}
