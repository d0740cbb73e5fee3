package sequences

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/testkit/site"
)

// The exit codes of docs/reference/commands.md.
const (
	exitError    = 1
	exitUsage    = 64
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
	cmd := exec.CommandContext(c.ctx, walferry, slices.Concat(strings.Fields(name), args, []string{"-c", c.configPath})...)
	child, err := site.Spawn(cmd, io.Discard)
	c.story.check(err)
	if child.AwaitEnd(c.ctx, stallLimit) != nil {
		child.Kill()
	}
	return result{name, cmd.ProcessState.ExitCode(), child.Stdout(), child.Stdout() + child.Stderr()}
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
	cmd := exec.CommandContext(c.ctx, walferry, append([]string{"run", "-c", c.configPath}, args...)...)
	// Unlike a pipe, a file has each line as soon as the process has written it.
	cmd.Stdout = log
	cmd.Stderr = log
	child, err := site.Spawn(cmd, io.Discard)
	c.story.check(err)
	return &process{child: child, log: log.Name(), admin: c.admin}
}
