package sequences

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// A recreator is a broker in which a topic can be deleted with its records.
type recreator interface {
	// recreate deletes topic a and creates it again. It returns the topics that have lost their records by that.
	recreate() []string
}

// addRecreations gives some seeds a step that deletes a topic and creates it again.
func (p *plan) addRecreations() {
	if d := (dice{rand.New(rand.NewPCG(p.seed, 4))}); d.chance(40) {
		p.insert(p.place(d), d.step(0, "recreate-topic/"+oneOf(d, "running", "stopped")))
	}
}

// recreateTopic takes acknowledged events from the broker. Their rows are the last copy, so prune must keep them, even before the bridge
// knows. The bridge must report the loss by the time that it has published another event.
func recreateTopic(w *world, t *table, running bool, pick int) {
	b, ok := w.broker.(recreator)
	if !ok {
		return
	}
	write := func() { w.db.transaction(func() { w.db.insert(t, []row{{topic: "a", key: "probe"}}, false) }) }
	if pick%2 == 0 { // else only a command may have published there
		write()
	}
	if w.bridge.runChecked() != caughtUp {
		return
	}
	if !running || slices.ContainsFunc(w.db.rows(), w.mayExpire) { // a prune that has begun cannot know of the loss
		w.bridge.stop()
	}
	heard := len(w.bridge.process.output())
	w.observer.observe(model.Observation{})
	lost := w.model.Lose(b.recreate())
	w.gaps.unsent = append(w.gaps.unsent, lost...)
	w.story.tell("-> lost %v", lost)
	w.story.tally["events lost with a topic"] += len(lost)
	if pick%3 == 0 {
		prune(w)
	}
	write()
	state := w.bridge.run()
	if pick%3 == 1 {
		prune(w)
	}
	if state == caughtUp && pick%2 == 0 && len(lost) > 0 {
		w.bridge.await("the bridge reports the loss", func() bool { return strings.Contains(w.bridge.process.output()[heard:], "lost events that") })
	}
}
