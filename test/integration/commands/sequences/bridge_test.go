package sequences

import (
	"maps"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// The states in which a bridge does nothing more by itself.
const (
	down     = "down"
	halted   = "halted"
	paused   = "paused"
	caughtUp = "caught up"
)

// A bridge is the `walferry run` of one sequence, through all its restarts.
type bridge struct {
	story    *story
	model    *model.Model
	options  options
	db       *database
	cli      *cli
	observer *observer
	gaps     *gaps

	process *process // nil if none was started, or it has ended
	crashed bool     // the last process was killed
}

// start starts a bridge, unless there is one.
func (b *bridge) start(args ...string) {
	if b.process != nil {
		return
	}
	p := b.cli.spawn(args...)
	p.tables, b.observer.processes = b.db.tables, append(b.observer.processes, p)
	b.model.Reveal(b.gaps.unnoticed)
	b.process, b.crashed, b.gaps.unnoticed = p, false, nil
	b.observer.invalidate()
}

// await waits for a state, as long as the bridge makes progress.
func (b *bridge) await(what string, reached func() bool) {
	watch, looked := patience.New(stallLimit), time.Now()
	for tick := time.Tick(40 * time.Millisecond); !reached(); <-tick {
		if time.Since(looked) < time.Second {
			continue
		}
		looked = time.Now()
		if err := watch.Observe(b.process.progress()); err != nil {
			b.story.abort(stuck, "waited in vain until %s: %v\n%s", what, err, b.process.output())
		}
	}
}

// settle waits until nothing moves, has the model judge that, and returns the state of the bridge.
func (b *bridge) settle() string {
	state, p := down, b.process
	b.await("the bridge has caught up, paused, halted or ended", func() bool {
		if p == nil || p.hasEnded() {
			return true
		}
		s := p.status()
		switch {
		case s.State == "paused" && b.db.paused:
			state = paused
		case s.State == "streaming" && p.awaitsWalsender():
		case s.State == "streaming" && !b.db.paused && b.db.source.confirmed():
			state = caughtUp
		case s.State == "failed":
			state = halted
		}
		return state != down
	})
	switch {
	case state == halted && !b.mayHalt():
		b.story.abort(stuck, "the bridge has halted\n%s", p.output())
	case state == down && p != nil:
		b.reap()
	case state == caughtUp:
		for _, t := range p.tables {
			t.known = true
		}
	}
	if !b.observer.upToDate {
		o := model.Observation{CaughtUp: state == caughtUp}
		if p != nil {
			o.Output = p.output()[p.heard:]
			p.heard += len(o.Output)
			b.story.tell("(%s)", state)
			b.story.quote(o.Output)
		}
		b.observer.observe(o)
	}
	return state
}

// rest is settle for a step that needs no bridge. A killed one is started all the same, which ends its open transactions.
func (b *bridge) rest() string {
	if b.crashed {
		b.start()
	}
	return b.settle()
}

func (b *bridge) mayHalt() bool { return !b.options[deadLetter] && b.model.HasFlawed() }

// run has a bridge do all that it can.
func (b *bridge) run() string {
	b.start()
	return b.settle()
}

// runChecked is run for a command that needs the bridge until it ends. A restart makes it notice a gap now, and not in the meantime.
func (b *bridge) runChecked() string {
	if b.gaps.disturbed {
		b.stop()
	}
	return b.run()
}

func (b *bridge) stop() {
	if b.process != nil {
		b.process.child.Signal(syscall.SIGTERM)
		b.reap(0)
	}
}

func (b *bridge) kill() {
	if b.process != nil {
		b.process.child.Signal(syscall.SIGKILL)
		b.reap(-1)
		b.crashed = true
	}
}

// reap waits for the end of the bridge. It must have one of these exit codes, or a reason for another.
func (b *bridge) reap(exits ...int) {
	p := b.process
	b.await("the bridge has ended", func() bool { return p.hasEnded() && b.db.source.free() })
	b.process = nil
	b.story.tally["catch-ups"] += strings.Count(p.output(), "catching up")
	if b.mayHalt() {
		exits = append(exits, exitPoison)
	}
	if b.gaps.disturbed {
		exits = append(exits, exitSlotLost, exitGap)
	}
	r := b.story.expect(result{name: "run", exit: p.child.Cmd.ProcessState.ExitCode(), output: p.output()}, exits...)
	b.gaps.open = b.gaps.open || r.exit == exitSlotLost || r.exit == exitGap
}

// hangUp sends SIGHUP, and waits for the end of the reload, which must have this result.
func (b *bridge) hangUp(result string) {
	p := b.process
	counts := func() map[string]string {
		all := map[string]string{}
		for _, match := range regexp.MustCompile(`(?m)^walferry_config_reloads_total\{result="(\w+)"\} (\d+)`).FindAllSubmatch(p.get("/metrics"), -1) {
			all[string(match[1])] = string(match[2])
		}
		return all
	}
	var before, after map[string]string
	b.await("the bridge shows its metrics", func() bool { before = counts(); return len(before) > 0 })
	b.story.check(p.child.Cmd.Process.Signal(syscall.SIGHUP))
	b.await("the reload has ended", func() bool { after = counts(); return p.hasEnded() || len(after) > 0 && !maps.Equal(before, after) })
	if p.hasEnded() || after[result] == before[result] {
		b.story.abort(stuck, "the reload is not %s\n%s", result, p.output())
	}
	b.story.tell("(SIGHUP: %s)", result)
	b.story.tally["reloads "+result]++
	b.observer.invalidate()
}
