package sequences

import (
	"encoding/json"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// keepFor is the value of the option keep.
const keepFor = 5 * time.Hour

// addAudits gives some seeds, or all, the options audit and keep, and steps for them.
func (p *plan) addAudits(always bool) {
	d := dice{rand.New(rand.NewPCG(p.seed, 6))}
	p.options[audited], p.options[keep] = d.chance(40) || always, d.chance(30) || always
	add := func(at int, o option, verb string) {
		if p.options[o] {
			p.insert(max(at, 3), d.step(0, verb)) // other dice have chosen step 2
		}
	}
	for i := len(p.steps) - 1; i >= 0; i-- {
		verb, _, _ := strings.Cut(p.steps[i].verb, "/")
		if slices.Contains([]string{"attach", "add-tenant", "accept-gap"}, verb) && !p.pollsAt(i) { // these leave rows unsent
			add(i+1, audited, oneOf(d, "audit", "audit-repair"))
			if d.chance(50) {
				add(i+1, keep, "await-keep")
			}
		}
	}
	add(slices.IndexFunc(p.steps, step.disturbs), audited, "audit")
	add(p.place(d), audited, oneOf(d, "audit", "audit-repair"))
	add(p.place(d), keep, "await-keep")
	add(len(p.steps)-1, audited, "audit")
}

// disturbs reports whether a step may make rows unknown to the audit.
func (s step) disturbs() bool {
	verb, _, _ := strings.Cut(s.verb, "/")
	return slices.Contains(migrations, verb) || slices.Contains([]string{"delete", "update", "mark", "join-table", "delete-topic", "delete-letters", "rename-schema"}, verb) ||
		slices.Contains([]string{"rewrite", "rewrite-table", "attach", "add-tenant", "lose-slot", "unpublish", "switch-to-wal", "recreate-topic"}, verb)
}

// age returns that of the row of event n. The option keep deletes a third of the rows, and the step prune all of them.
func (db *database) age(n int) time.Duration {
	if age, ok := db.ages[n]; ok {
		return age
	}
	if !db.options[audited] && !db.options[keep] {
		return 2 * time.Hour
	}
	return []time.Duration{2, 7, 2, 3, 7, 2, 2, 8, 3}[n%9] * time.Hour
}

// mayExpire reports whether the bridge may delete the row of event n at any moment.
func (w *world) mayExpire(n int) bool { return w.bridge.process != nil && w.model.Event(n).Expires }

// awaitKeep lets a bridge prune. A new process does that at once, after its first audit.
func awaitKeep(w *world) {
	if !w.options[keep] {
		return
	}
	w.bridge.stop()
	if w.bridge.run() != caughtUp {
		return
	}
	p := w.bridge.process
	var body []struct {
		Pruned *struct {
			Error string
			Kept  struct{ Rows int }
		}
	}
	w.bridge.await("the bridge has pruned", func() bool {
		return p.hasEnded() || json.Unmarshal(p.get("/status"), &body) == nil && len(body) > 0 && body[0].Pruned != nil
	})
	w.observer.invalidate()
	w.bridge.settle()
	w.story.tell("-> rows %v", w.db.rows())
	if p.hasEnded() || body[0].Pruned.Error != "" { // an error reports all rows
		return
	}
	w.story.tally["old rows reported by keep"] += body[0].Pruned.Kept.Rows
	w.observer.observe(model.Observation{Cleaning: &model.Cleaning{ByKeep: true, Reported: body[0].Pruned.Kept.Rows}})
}

// audit runs `walferry audit`, and returns its alarms.
func audit(w *world) []model.Alarm { return auditAs(w, model.Audit{}) }

// auditAs is audit for a step that knows more of the circumstances. It completes a with the result.
func auditAs(w *world, a model.Audit) []model.Alarm {
	if !w.options[audited] || w.bridge.runChecked() != caughtUp {
		return nil
	}
	r := w.command("audit", "--json")
	var reports []struct {
		Verified int           `json:"verified_rows"`
		Unknown  int           `json:"unknown_rows"`
		Unsent   int           `json:"unsent_rows"`
		Alarms   []model.Alarm `json:"unsent"`
	}
	err := json.Unmarshal([]byte(r.stdout), &reports)
	if err != nil || len(reports) != 1 {
		w.story.abort(stuck, "audit has printed no result: %v\n%s", err, r.output)
	}
	got := reports[0]
	for i, alarm := range got.Alarms {
		got.Alarms[i].Table = w.db.table(alarm.Table).names[0]
	}
	noTotals := w.model.Deletes && w.db.polls() || w.db.hasNewTable()
	w.story.expect(r, either(got.Unsent > 0, []int{exitDiffer}, []int{0, either(noTotals, exitError, 0)})...)
	undisturbed := !slices.ContainsFunc(w.story.done, step.disturbs)
	w.story.tell("%d verified, %d unknown, %d unsent", got.Verified, got.Unknown, got.Unsent)
	w.story.tally["audited rows verified"] += got.Verified
	w.story.tally["audited rows unknown"] += got.Unknown
	w.story.tally["audited rows unsent"] += got.Unsent
	w.story.tally["audits without a disturbance"] += either(undisturbed && !w.model.Reconfigured, 1, 0)
	a.Verified = got.Verified
	a.Complete = got.Unknown+got.Unsent == 0 && r.exit == 0
	a.Alarms = got.Alarms
	a.Undisturbed = undisturbed
	w.observer.observe(model.Observation{CaughtUp: true, Audit: &a})
	return got.Alarms
}

// repairAudit reports whether it has repaired an alarm. It may refuse a row that needs a decision, or one that could replace a newer value.
func repairAudit(w *world) bool {
	alarms := audit(w)
	if len(alarms) == 0 {
		return false
	}
	w.makeRoom()
	r := w.story.expect(w.command("audit --repair"), 0, either(w.bridge.mayHalt() || w.options[compacted], exitDiffer, 0))
	w.observer.observe(model.Observation{Output: r.output, CaughtUp: true, Repairs: alarms, Repaired: r.exit == 0})
	audit(w)
	return r.exit == 0
}

var (
	loggedAlarm    = regexp.MustCompile(`table (\S+) has at least \d+ unsent rows? from (.{16}) to (.{16}) UTC`)
	loggedDeletion = regexp.MustCompile(`deleted (\d+) row`)
)

// readLogs returns the alarms that bridges have logged since the last call, and counts the rows that they have deleted.
func (ob *observer) readLogs() (alarms []model.Alarm) {
	parse := func(text string) time.Time {
		at, err := time.Parse("2006-01-02 15:04", text)
		ob.story.check(err)
		return at
	}
	for _, p := range ob.processes {
		text := p.output()[p.searched:]
		text = text[:strings.LastIndexByte(text, '\n')+1]
		p.searched += len(text)
		for _, match := range loggedAlarm.FindAllStringSubmatch(text, -1) {
			alarms = append(alarms, model.Alarm{Table: ob.db.table(match[1]).names[0], From: parse(match[2]), To: parse(match[3])})
			ob.story.tally["alarms in the log"]++
		}
		for _, match := range loggedDeletion.FindAllStringSubmatch(text, -1) {
			rows, _ := strconv.Atoi(match[1]) // these are digits
			ob.story.tally["rows deleted by keep"] += rows
		}
	}
	return alarms
}
