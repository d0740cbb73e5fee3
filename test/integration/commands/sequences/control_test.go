package sequences

import (
	"os"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// pause pauses while rows are on their way. Most steps leave the pause in place.
func pause(w *world, write func()) {
	w.bridge.rest()
	write()
	w.story.expect(w.command("pause"), 0)
	w.observer.observe(model.Observation{})
	w.db.paused = true
	write()
	w.bridge.settle()
}

func resume(w *world) {
	if !w.db.paused {
		return
	}
	w.bridge.settle() // the model sees all that has happened during the pause
	w.observer.observe(model.Observation{})
	w.story.expect(w.command("resume", "--wait", "1ms"), 0)
	w.db.paused = false
	w.observer.invalidate()
	w.bridge.settle()
}

// reload gives a running bridge another file: a wrong one, or one that only restarts it, each while rows are on their way, or one with another option.
func reload(w *world, s step, write func()) {
	switch {
	case w.gaps.disturbed || w.bridge.run() == down: // a reload checks the source first, and may find a gap
	case s.pick%4 == 0:
		write()
		w.story.check(os.WriteFile(w.config.path, []byte("databases: [{no_such_key: x}]"), 0o600))
		w.bridge.hangUp("failed")
		w.config.write()
		w.bridge.settle()
	case s.pick%4 == 1:
		w.config.drains++
		w.config.write()
		write()
		w.bridge.hangUp("applied")
		w.bridge.settle()
	default:
		toggle(w, s.option, func(change func()) {
			change()
			w.config.write()
			w.bridge.hangUp("applied")
			write()
			w.bridge.settle()
		})
	}
}
