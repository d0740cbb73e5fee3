package sequences

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// addEdits gives most seeds some edits of the configuration. Any steps may come between ignoring a topic and taking it back.
func (p *plan) addEdits() {
	d := dice{rand.New(rand.NewPCG(p.seed, 9))}
	if d.chance(40) {
		at := 3 + p.place(d)/8 // early, because a halt or a gap prevents it
		p.insert(at+d.IntN(len(p.steps)-at), d.step(0, "edit-take-back/"+oneOf(d, "replay", "replay", "settle")))
		p.insert(at, d.step(0, "edit-ignore"))
	}
	for range d.IntN(3) {
		verb := oneOf(d, "edit-limits", "edit-retain", "edit-retain", "edit-refused/slot", "edit-refused/name", "edit-refused/destination")
		p.insert(max(p.place(d), 3), d.step(0, verb))
	}
}

// canEdit lets the bridge catch up. A reload checks the source first, and would fail at a gap.
func canEdit(w *world) bool {
	resume(w)
	return !w.gaps.disturbed && w.bridge.run() == caughtUp
}

// applyEdit makes a change of the file take effect, by a reload or by a restart. write is called while that is under way.
func applyEdit(w *world, s step, write func()) {
	w.config.write()
	if reloads := s.pick%2 == 0; reloads {
		w.bridge.hangUp("applied")
	} else {
		w.bridge.stop()
	}
	write()
	w.bridge.run()
	w.story.tally[s.verb]++
}

func editLimits(w *world, s step, write func()) {
	if canEdit(w) {
		w.config.otherLimits = !w.config.otherLimits
		write()
		applyEdit(w, s, write)
	}
}

// editRetain adds retain, or removes it and leaves its slot behind.
func editRetain(w *world, s step, write func()) {
	if !w.config.supports(retain) || !canEdit(w) {
		return
	}
	w.options[retain] = !w.options[retain]
	w.story.tell("%s=%t", retain, w.options[retain])
	w.config.write()
	w.story.expect(w.command("init"), 0)
	applyEdit(w, s, write)
}

// editRefused tries a file that would lose or divert events, and then puts the right one back. The model sees to it that no event is missing.
func editRefused(w *world, s step, variant string, write func()) {
	if w.db.polls() && variant != "destination" || !canEdit(w) {
		return
	}
	wrong := *w.config
	switch _, isFile := w.broker.(*file); {
	case variant != "destination":
		wrong.override = object{variant: w.name + "_edited"}
	case isFile:
		wrong.broker = endpoints(1)(w)
	default:
		wrong.broker = newFile(w)
	}
	slots := func() []string {
		return query[[]string](w.db, "select array_agg(slot_name::text order by slot_name) from pg_replication_slots where not temporary")
	}
	before := slots()
	wrong.write()
	if reloads := s.pick%2 == 0; reloads {
		write()
		w.bridge.hangUp("failed")
	} else {
		w.bridge.stop()
		write()
		w.story.expect(w.command("run"), exitError, exitGap, exitConfig)
	}
	w.story.expect(w.command("init"), exitError, exitGap, exitConfig)
	if after := slots(); !slices.Equal(before, after) {
		w.story.abort(stuck, "a refused file has changed the slots from %v to %v", before, after)
	}
	w.config.write()
	w.bridge.run()
	w.story.tally[s.verb]++
}

// ignorable is the topic that is ignored and taken back. Only these steps write it.
const ignorable = "c"

// writeIgnorable writes the rows of a step, and the same again for the topic ignorable.
func writeIgnorable(w *world, t *table, s step) {
	rows := slices.Clone(s.rows)
	for _, r := range s.rows {
		rows = append(rows, row{topic: ignorable, key: "own-" + r.key, kind: r.kind}) // no dead letter of another topic parks this key
	}
	w.db.transaction(func() { w.db.insert(t, rows, false) })
}

func ignoreTopic(w *world, t *table, s step) {
	if !canEdit(w) {
		return
	}
	w.options[ignoresTopic] = true
	w.model.Ignore(ignorable)
	applyEdit(w, s, func() { writeIgnorable(w, t, s) })
}

// takeTopicBack stops ignoring the topic, prunes, and then runs the command that status advises.
func takeTopicBack(w *world, t *table, s step, command string) {
	if !w.options[ignoresTopic] || !canEdit(w) {
		return
	}
	writeIgnorable(w, t, s)
	w.bridge.settle()
	w.options[ignoresTopic] = false
	applyEdit(w, s, func() {})
	w.observer.observe(model.Observation{})
	kept := w.model.TakeBack()
	w.story.tally["rows that are no longer ignored"] += len(kept)
	if s.pick%3 == 0 {
		writeIgnorable(w, t, s)
	}
	prune(w)
	if len(kept) == 0 {
		return
	}
	if len(w.gaps.unsent) > 0 { // settle would give up these rows too
		command = "replay"
	}
	advised := regexp.MustCompile("`walferry " + command + " (.*?)`").FindStringSubmatch(adviceForIgnored(w))
	if advised == nil {
		w.story.abort(model.Unreported, "the events %v are no longer ignored, but status advises no %s", kept, command)
	}
	if command == "replay" {
		w.makeRoom()
		w.model.Reveal(kept)
	} else {
		w.model.GiveUp(kept)
	}
	r := w.story.expect(w.command(command, strings.Fields(advised[1])...), 0)
	w.observer.observe(model.Observation{Output: r.output, CaughtUp: true})
	if advice := adviceForIgnored(w); advice != "" {
		w.story.abort(stuck, "after %s, status still advises: %s\n%s", command, advice, r.output)
	}
}

// adviceForIgnored returns what status advises for rows that are no longer ignored, or "".
func adviceForIgnored(w *world) string {
	type report struct {
		Former struct{ Hint string } `json:"formerly_ignored"`
	}
	return decode[report](w, w.story.expect(w.command("status", "--json"), 0, exitError))[0].Former.Hint
}
