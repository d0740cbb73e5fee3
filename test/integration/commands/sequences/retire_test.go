package sequences

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// Only the step delete-topic writes these two topics. It deletes the first, and lets the records of the second expire.
const (
	retired   = "d"
	remaining = "e"
)

// addDeletions gives most seeds with Kafka a step that deletes one of several topics.
func (p *plan) addDeletions() {
	d := dice{rand.New(rand.NewPCG(p.seed, 10))}
	if p.broker != "kafka" || !d.chance(80) {
		return
	}
	at := p.earlyPlace(d)
	p.insert(at, d.step(0, "delete-topic/"+oneOf(d, "unedited", "unedited", "edited", "edited", "updated")))
}

// earlyPlace is place, but mostly chooses a time at which nothing else casts doubt on a row.
func (p *plan) earlyPlace(d dice) int {
	firstAudit := slices.IndexFunc(p.steps, func(s step) bool { return s.verb == "audit" }) // it must find no disturbance
	early := max(3, firstAudit+1)
	if i := slices.IndexFunc(p.steps[:early], step.disturbs); i >= 2 {
		early = i
	}
	return either(d.chance(70), early, max(p.place(d), early))
}

// deleteTopic checks both directions. The rows that went to the deleted topic must stay until a repair has sent them, even if an edit or an
// update gives them another topic now. The rows of the remaining topic must be pruned and not repeated, although their records have expired.
func deleteTopic(w *world, t *table, s step, variant string) {
	k := w.broker.(*kafka)
	if !canEdit(w) {
		return
	}
	k.createTopics(k.topic(retired), k.topic(remaining))
	write := func(topic string) int {
		n := w.model.Next()
		w.db.transaction(func() { w.db.insert(t, []row{{topic: topic, key: fmt.Sprint("own", n)}}, false) })
		return n
	}
	moved := 0 // the event that has gone to the retired topic, and whose row names the remaining one
	switch {
	case variant == "edited" && !w.options[ignoresTopic]:
		w.model.Reconfigured = true
		w.config.onlyTopic = retired
		applyEdit(w, s, func() {})
		moved = write(remaining)
		w.model.Route(moved, retired)
		w.bridge.settle()
		w.config.onlyTopic = ""
		applyEdit(w, s, func() {})
	case variant == "updated" && !w.options[compacted]:
		moved = write(retired)
		w.bridge.settle()
		w.db.exec("update "+t.name+" set aggregatetype = $2 where n = $1", moved, w.db.typePrefix+remaining)
	}
	write(retired)
	spared := write(remaining)
	if w.bridge.run() != caughtUp {
		w.story.abort(stuck, "the bridge does not publish good rows")
	}
	if s.pick%5 < 2 || slices.ContainsFunc(w.db.rows(), w.mayExpire) { // a prune that has begun cannot know of the loss
		w.bridge.stop()
	}
	proven := keepsProof(w, variant)
	if !w.options[compacted] {
		k.expire(remaining)
		w.model.Expire(spared, proven)
	}
	k.replace(retired)
	lost := w.model.Lose([]string{retired})
	if moved != 0 {
		w.model.Route(moved, remaining)
	}
	w.gaps.unsent = append(w.gaps.unsent, lost...)
	w.story.tell("-> lost %v", lost)
	w.story.tally["events lost with a topic"] += len(lost)
	w.story.tally["deletions that must spare another topic"] += either(proven, 1, 0)
	if prunesFirst := s.pick%4 < 2; prunesFirst {
		prune(w)
		if proven && w.observer.second == nil {
			w.observer.observe(model.Observation{Released: []int{spared}})
		}
	}
	repairAll(w, s.pick)
	// Other steps expect that no record expires.
	w.db.delete(t, []model.Event{w.model.Event(spared)})
	if len(w.gaps.unsent) > 0 && moved != 0 {
		w.db.delete(t, []model.Event{w.model.Event(moved)})
	}
}

// keepsProof reports whether docs/reference/delivery.md promises that a new row of the remaining topic stays delivered.
func keepsProof(w *world, variant string) bool {
	earlier := w.story.done[:len(w.story.done)-1]
	if variant == "updated" || slices.ContainsFunc(earlier, step.disturbs) {
		return false
	}
	s, polls := w.db.source.(*poll)
	hasUpdates := polls && s.sent != ""
	totalsTell := w.options[audited] && !w.options[keep] && !w.model.Reconfigured
	return !hasUpdates || totalsTell
}
