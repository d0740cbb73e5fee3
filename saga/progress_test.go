package saga

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// world is a coordinator, a model of its participants as saga/PROTOCOL.md describes them, and all messages so far. Each message may arrive
// at any time, any number of times, or never.
type world struct {
	progress
	shape    string // a letter for each step: s is ordinary, h has a hold, and a capital is the pivot
	barriers []Status
	sent     map[modelMessage]bool
}

type modelMessage struct {
	step   int
	action action
	result Status // empty in a command
}

func newWorld(t *testing.T, shape string) *world {
	d := Definition[struct{}]{Name: "model"}
	for i, letter := range shape {
		d.Steps = append(d.Steps, Step{Name: fmt.Sprint(i), To: "x", Timeout: time.Second, Pivot: letter < 'a'})
	}
	steps, err := d.plan()
	if err != nil {
		t.Fatal(err)
	}
	w := world{progress{Phase: Running, Steps: steps, now: time.Unix(2, 0)}, shape, slices.Repeat([]Status{Pending}, len(shape)), map[modelMessage]bool{}}
	return w.after((*world).advance)
}

func (w world) after(change func(*world)) *world {
	w.Steps, w.barriers, w.sent = slices.Clone(w.Steps), slices.Clone(w.barriers), maps.Clone(w.sent)
	w.History, w.outgoing = slices.Clone(w.History), nil
	w.news = nil
	change(&w)
	if s := w.outgoing; s != nil && w.Notice.IsZero() {
		w.sent[modelMessage{step: slices.Index(w.Steps, *s), action: s.awaits()}] = true
	}
	return &w
}

func (w *world) String() string {
	return fmt.Sprint(w.Phase, w.state(), w.Decided, min(w.Timeouts, stuckAfter), w.Notice.IsZero(), w.Repeated, w.Steps, w.barriers, w.sent)
}

func (w *world) deliver(m modelMessage, reject bool) {
	s, barrier := w.Steps[m.step], &w.barriers[m.step]
	open := m.action == do && (*barrier == Pending || *barrier == Rejected && s.Kind == retriable)
	switch {
	case m.result != "":
		_, _ = w.receive(reply{subject: subject{Step: s.Name, Action: m.action}, Result: m.result})
		return
	case open && reject:
		*barrier = Rejected
	case open && strings.ToLower(w.shape)[m.step] == 'h':
		*barrier = Held
	case open:
		*barrier = Done
	case m.action == confirm && *barrier == Held:
		*barrier = Confirmed
	case m.action == undo:
		*barrier = Undone
	}
	w.report(m.step)
}

// report sends the state of a barrier. The action matters only in a rejection, and leaving out others keeps the search small.
func (w *world) report(step int) { w.sent[modelMessage{step, do, w.barriers[step]}] = true }

func (w *world) successors() []*world {
	next := []*world{w.after((*world).timeOut), w.after(func(w *world) { _ = w.cancel("note") }), w.after(func(w *world) { _ = w.retry("note") })}
	for _, e := range []evidence{{}, {noticeTook: time.Hour}} {
		next = append(next, w.after(func(w *world) { w.receiveNotice(w.now, e) }))
	}
	for m := range w.sent {
		next = append(next, w.after(func(w *world) { w.deliver(m, false) }))
		if m.action == do && m.result == "" {
			next = append(next, w.after(func(w *world) { w.deliver(m, true) }))
		}
	}
	for i, barrier := range w.barriers {
		if barrier == Held {
			next = append(next, w.after(func(w *world) {
				w.barriers[i] = Expired
				w.report(i)
			}))
		}
	}
	return next
}

// missesChangeAfterResolve resolves the saga, and tries each way in which a participant's data can change next.
func (w *world) missesChangeAfterResolve() bool {
	resolved := w.after(func(w *world) { _ = w.resolve(Compensated, "note") })
	inEffect := func(s Status) bool { return s == Done || s == Held || s == Confirmed }
	for _, next := range resolved.successors() {
		for i, now := range next.barriers {
			before := resolved.barriers[i]
			if now == before || !inEffect(now) && !inEffect(before) {
				continue
			}
			next.deliver(modelMessage{i, do, now}, false)
			if next.state() != Stuck {
				return true
			}
		}
	}
	return false
}

func (w *world) violation() string {
	for i, barrier := range w.barriers {
		final := barrier == Done || barrier == Confirmed
		switch {
		case w.Phase == Completed && !final:
			return "completed without an effect"
		case w.Phase == Compensated && (final || barrier == Held):
			return "compensated with an effect"
		case w.Phase == Compensating && final && w.Steps[i].Kind != compensable:
			return "turned back after the pivot"
		case (final || barrier == Held) && slices.Contains(w.barriers[:i], Undone):
			return "not undone in reverse"
		}
	}
	switch {
	case w.first(Conflict) != nil, w.ended() && w.state() == Stuck:
		return "a false alarm"
	case !w.ended() && w.current() == nil && (w.state() != Stuck || w.first(Expired) == nil):
		return "waits for nothing"
	case !w.ended() && w.after(func(w *world) { _ = w.cancel("note") }).ended():
		return "a cancellation would need OnEnd"
	case w.Timeouts >= stuckAfter && w.state() != Stuck:
		return "repeats its command unnoticed"
	case w.state() == Stuck && w.missesChangeAfterResolve():
		return "misses a change after it was resolved"
	}
	return ""
}

func TestEveryReachableState(t *testing.T) {
	for _, shape := range []string{"s", "sss", "hh", "shs", "Ss", "sSs", "hSs", "hHh"} {
		seen, outcomes := map[string]bool{}, map[State]bool{}
		for queue := []*world{newWorld(t, shape)}; len(queue) > 0; queue = queue[1:] {
			w := queue[0]
			key := w.String()
			if seen[key] {
				continue
			}
			seen[key], outcomes[w.state()] = true, true
			if violation := w.violation(); violation != "" {
				t.Fatalf("%s: %s: %s", shape, violation, w)
			}
			queue = append(queue, w.successors()...)
		}
		if !outcomes[Completed] || !outcomes[Compensated] || !outcomes[Stuck] {
			t.Errorf("%s: got only %v, want each outcome", shape, outcomes)
		}
		t.Logf("%s: %d states", shape, len(seen))
	}
}

func TestHistoryAndWaitAreBounded(t *testing.T) {
	w := newWorld(t, "S")
	for range 1000 {
		w.timeOut()
	}
	if len(w.History) != 3 || w.History[1].Repeats != 999 || w.wait() != maxWaitFactor*time.Second {
		t.Errorf("got %+v and a wait of %v, want 3 entries, 999 repeats and 10s", w.History, w.wait())
	}
}
