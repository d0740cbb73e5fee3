package sequences

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/test/sequences/model"
)

// The exit codes of docs/operate.md.
const (
	exitError    = 1
	exitPoison   = 65
	exitSlotLost = 66
	exitGap      = 67
	exitDiffer   = 68
	exitConfig   = 78
)

// A result is what a command has left.
type result struct {
	name           string
	exit           int // -1 if it was killed for lack of progress
	stdout, output string
}

// quietly runs a command that is no part of the story. The words of name are its first arguments.
func (w *world) quietly(name string, args ...string) result {
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(w.ctx, *binary, slices.Concat(strings.Fields(name), args, []string{"-c", w.configPath()})...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	w.check(cmd.Start())
	ctx, cancel := patience.Context(w.ctx, stallLimit, func() string { return fmt.Sprint(servers.Work(cmd.Process.Pid)) })
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })()
	_ = cmd.Wait() // the caller judges the exit code
	return result{name, cmd.ProcessState.ExitCode(), stdout.String(), stdout.String() + stderr.String()}
}

func (w *world) command(name string, args ...string) result {
	w.deleteDiscarded()
	if w.rewriting != nil && strings.HasPrefix(name, w.rewriting.command) {
		return w.commandDuringRewrites(name, args...)
	}
	return w.recorded(name, args...)
}

// recorded runs a command, and adds it to the story.
func (w *world) recorded(name string, args ...string) result {
	r := w.quietly(name, args...)
	w.tally[fmt.Sprintf("%s (exit %d)", name, r.exit)]++
	w.tell("(%s: exit %d)", name, r.exit)
	w.quote(r.output)
	return r
}

func (w *world) quote(output string) {
	if *verbose {
		w.tell("%s\n      ", strings.ReplaceAll("\n"+strings.TrimSpace(output), "\n", "\n       | "))
	}
}

func (w *world) expect(r result, exits ...int) result {
	if !slices.Contains(exits, r.exit) {
		w.abort(stuck, "walferry %s: got exit code %d, want one of %v\n%s", r.name, r.exit, slices.Compact(exits), r.output)
	}
	return r
}

// A process is a `walferry run`.
type process struct {
	cmd    *exec.Cmd
	log    string
	admin  string
	ended  chan struct{}
	tables []*table // those that it has started with
	heard  int      // how much of its output the model has seen
}

func (p *process) output() string {
	if p == nil {
		return ""
	}
	text, _ := os.ReadFile(p.log)
	return string(text)
}

func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

type status struct{ State, Since string }

// get returns a page of the admin server, which is empty while the process does not answer.
func (p *process) get(path string) []byte {
	answer, err := (&http.Client{Timeout: 5 * time.Second}).Get("http://" + p.admin + path)
	if err != nil {
		return nil
	}
	defer answer.Body.Close()
	page, _ := io.ReadAll(answer.Body)
	return page
}

func (p *process) status() status {
	var body []status
	if json.Unmarshal(p.get("/status"), &body) != nil || len(body) == 0 {
		return status{}
	}
	return body[0]
}

// progress returns a text that is new when the bridge has reached another state or has published more.
func (p *process) progress() string {
	var body []struct {
		State  string
		Events int64
	}
	if p == nil || json.Unmarshal(p.get("/status"), &body) != nil {
		return ""
	}
	return fmt.Sprint(body)
}

// start starts a bridge, unless there is one.
func (w *world) start(args ...string) {
	if w.bridge != nil {
		return
	}
	log, err := os.CreateTemp(w.dir, "run")
	w.check(err)
	defer log.Close()
	p := &process{log: log.Name(), admin: w.admin, ended: make(chan struct{}), tables: w.tables}
	p.cmd = exec.CommandContext(w.ctx, *binary, append([]string{"run", "-c", w.configPath()}, args...)...)
	p.cmd.Stdout, p.cmd.Stderr = log, log
	w.check(p.cmd.Start())
	go func() {
		_ = p.cmd.Wait() // reap judges the exit code
		close(p.ended)
	}()
	w.model.Reveal(w.unnoticed)
	w.bridge, w.crashed, w.observed, w.unnoticed = p, false, false, nil
}

// The states in which a bridge does nothing more by itself.
const (
	down     = "down"
	halted   = "halted"
	paused   = "paused"
	caughtUp = "caught up"
)

// settle waits until nothing moves, has the model judge that, and returns the state of the bridge.
func (w *world) settle() string {
	state, p := down, w.bridge
	w.await("the bridge has caught up, paused, halted or ended", func() bool {
		if p == nil || p.hasEnded() {
			return true
		}
		switch s := p.status(); {
		case s.State == "paused" && w.paused:
			state = paused
		case s.State == "streaming" && !w.paused && w.source.confirmed():
			state = caughtUp
		case s.State == "failed":
			state = halted
		}
		return state != down
	})
	switch {
	case state == halted && !w.mayHalt():
		w.abort(stuck, "the bridge has halted\n%s", p.output())
	case state == down && p != nil:
		w.reap()
	case state == caughtUp:
		for _, t := range p.tables {
			t.known = true
		}
	}
	if !w.observed {
		o := model.Observation{CaughtUp: state == caughtUp}
		if p != nil {
			o.Output = p.output()[p.heard:]
			p.heard += len(o.Output)
			w.tell("(%s)", state)
			w.quote(o.Output)
		}
		w.observe(o)
	}
	return state
}

func (w *world) mayHalt() bool { return !w.options[deadLetter] && w.model.HasFlawed() }

// run has a bridge do all that it can.
func (w *world) run() string {
	w.start()
	return w.settle()
}

func (w *world) stop() {
	if w.bridge != nil {
		_ = w.bridge.cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		w.reap(0)
	}
}

func (w *world) kill() {
	if w.bridge != nil {
		_ = w.bridge.cmd.Process.Kill() // it may have ended
		w.reap(-1)
		w.crashed = true
	}
}

// reap waits for the end of the bridge. It must have one of these exit codes, or a reason for another.
func (w *world) reap(exits ...int) {
	p := w.bridge
	w.await("the bridge has ended", func() bool { return p.hasEnded() && w.source.free() })
	w.bridge = nil
	w.tally["catch-ups"] += strings.Count(p.output(), "catching up")
	if w.mayHalt() {
		exits = append(exits, exitPoison)
	}
	if w.disturbed {
		exits = append(exits, exitSlotLost, exitGap)
	}
	r := w.expect(result{name: "run", exit: p.cmd.ProcessState.ExitCode(), output: p.output()}, exits...)
	w.gap = w.gap || r.exit == exitSlotLost || r.exit == exitGap
}
