package saga

import (
	"slices"
	"testing"
	"time"
)

// The coordinator's consumer fails at each reply, and handles the messages of the saga one after another. Without repeats, each of these
// sagas is compensated. With them, its timeout notices may wait behind a reply.
func TestRepeatsMakeNoSagaStuck(t *testing.T) {
	for _, timeout := range []time.Duration{20 * time.Second, time.Minute, 13 * time.Minute, 45 * time.Minute, 12 * time.Hour} {
		for percent := 5; percent < 100; percent += 5 {
			attemptsTake := timeout * time.Duration(percent) / 100
			r := failAtEachReply(t, timeout, attemptsTake)
			wasStuck := slices.ContainsFunc(r.History, func(e Entry) bool { return e.Event == string(Stuck) })
			if r.Phase != Compensating || wasStuck || r.delays(&r.Steps[0]) > 1 {
				t.Errorf("timeout %v, attempts %v: got %s with %+v, want a compensation after at most one delay", timeout, attemptsTake, r.Phase, r.History)
			}
		}
	}
}

// failAtEachReply runs a saga in fake time until it turns back or is stuck.
func failAtEachReply(t *testing.T, timeout, attemptsTake time.Duration) *sagaRow {
	steps, err := Definition[struct{}]{Name: "model", Steps: []Step{{Name: "a", To: "x", Timeout: timeout}}}.plan()
	if err != nil {
		t.Fatal(err)
	}
	r := &sagaRow{progress: progress{Phase: Running, Steps: steps, now: time.Unix(1, 0)}}
	type message struct{ notice, written, finished time.Time }
	var lane []message
	r.advance()
	for r.state() == Running {
		r.setTimes()
		if r.outgoing != nil {
			m := message{notice: r.Notice, written: r.now, finished: r.now}
			if len(lane) > 0 {
				m.finished = lane[len(lane)-1].finished
			}
			if m.notice.IsZero() {
				m.finished = m.finished.Add(attemptsTake)
			}
			lane = append(lane, m)
		}
		r.outgoing = nil
		r.isRepeat = false

		if len(lane) == 0 || r.due.Time.Before(lane[0].finished) {
			r.now = r.due.Time
			r.reachDueTime()
			continue
		}
		m := lane[0]
		lane = lane[1:]
		r.now = m.finished
		if m.notice.IsZero() {
			r.receiveGivenUp(&r.Steps[0], do, "reply done", "a bug")
		} else {
			r.receiveNotice(m.notice, evidence{noticeTook: r.now.Sub(m.written)})
		}
	}
	return r
}
