package sequences

import (
	"maps"
	"os"
	"regexp"
	"syscall"

	"github.com/walferry/walferry/test/sequences/model"
)

// pause pauses while rows are on their way. Most steps leave the pause in place.
func pause(w *world, write func()) {
	w.rest()
	write()
	w.expect(w.command("pause"), 0)
	w.observe(model.Observation{})
	w.paused = true
	write()
	w.settle()
}

func resume(w *world) {
	if !w.paused {
		return
	}
	w.settle() // the model sees all that has happened during the pause
	w.observe(model.Observation{})
	w.expect(w.command("resume", "--wait", "1ms"), 0)
	w.paused, w.observed = false, false
	w.settle()
}

// reload gives a running bridge another file: a wrong one, or one that only restarts it, each while rows are on their way, or one with another option.
func reload(w *world, s step, write func()) {
	switch {
	case w.disturbed || w.run() == down: // a reload checks the source first, and may find a gap
	case s.pick%4 == 0:
		write()
		w.check(os.WriteFile(w.configPath(), []byte("databases: [{no_such_key: x}]"), 0o600))
		w.hangUp("failed")
		w.writeConfig()
		w.settle()
	case s.pick%4 == 1:
		w.drains++
		w.writeConfig()
		write()
		w.hangUp("applied")
		w.settle()
	default:
		toggle(w, s.option, func(change func()) {
			change()
			w.writeConfig()
			w.hangUp("applied")
			write()
			w.settle()
		})
	}
}

// hangUp sends SIGHUP, and waits for the end of the reload, which must have this result.
func (w *world) hangUp(result string) {
	p := w.bridge
	counts := func() map[string]string {
		all := map[string]string{}
		for _, match := range regexp.MustCompile(`(?m)^walferry_config_reloads_total\{result="(\w+)"\} (\d+)`).FindAllSubmatch(p.get("/metrics"), -1) {
			all[string(match[1])] = string(match[2])
		}
		return all
	}
	var before, after map[string]string
	w.await("the bridge shows its metrics", func() bool { before = counts(); return len(before) > 0 })
	w.check(p.cmd.Process.Signal(syscall.SIGHUP))
	w.await("the reload has ended", func() bool { after = counts(); return p.hasEnded() || len(after) > 0 && !maps.Equal(before, after) })
	if p.hasEnded() || after[result] == before[result] {
		w.abort(stuck, "the reload is not %s\n%s", result, p.output())
	}
	w.tell("(SIGHUP: %s)", result)
	w.tally["reloads "+result]++
	w.observed = false
}
