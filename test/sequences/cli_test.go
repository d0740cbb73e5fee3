package sequences

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// The exit codes of docs/reference/commands.md.
const (
	exitError    = 1
	exitPoison   = 65
	exitSlotLost = 66
	exitGap      = 67
	exitDiffer   = 68
	exitConfig   = 78
)

// A cli runs the binary with the configuration of one sequence.
type cli struct {
	ctx        context.Context
	story      *story
	configPath string
	dir        string // for the logs
	admin      string // where its bridges listen
}

// A result is what a command has left.
type result struct {
	name           string
	exit           int // -1 if it was killed for lack of progress
	stdout, output string
}

// quietly runs a command that is no part of the story. The words of name are its first arguments.
func (c *cli) quietly(name string, args ...string) result {
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(c.ctx, *binary, slices.Concat(strings.Fields(name), args, []string{"-c", c.configPath})...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	c.story.check(cmd.Start())
	ctx, cancel := patience.Context(c.ctx, stallLimit, func() string { return fmt.Sprint(servers.Work(cmd.Process.Pid)) })
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })()
	_ = cmd.Wait() // the caller judges the exit code
	return result{name, cmd.ProcessState.ExitCode(), stdout.String(), stdout.String() + stderr.String()}
}

// recorded runs a command, and adds it to the story.
func (c *cli) recorded(name string, args ...string) result {
	r := c.quietly(name, args...)
	c.story.tally[fmt.Sprintf("%s (exit %d)", name, r.exit)]++
	c.story.tell("(%s: exit %d)", name, r.exit)
	c.story.quote(r.output)
	return r
}

// spawn starts `walferry run`.
func (c *cli) spawn(args ...string) *process {
	log, err := os.CreateTemp(c.dir, "run")
	c.story.check(err)
	defer log.Close()
	p := &process{log: log.Name(), admin: c.admin, ended: make(chan struct{})}
	p.cmd = exec.CommandContext(c.ctx, *binary, append([]string{"run", "-c", c.configPath}, args...)...)
	p.cmd.Stdout, p.cmd.Stderr = log, log
	c.story.check(p.cmd.Start())
	go func() {
		_ = p.cmd.Wait() // reap judges the exit code
		close(p.ended)
	}()
	return p
}
