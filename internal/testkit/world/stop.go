package world

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
)

// MustSayWhy waits until the bridge says why Kafka acknowledges nothing, in the brokers' terms.
func (r *Running) MustSayWhy(want string) {
	r.T.Helper()
	Await(r.T, want, func() error {
		if got := r.Bridge.Status().Unanswered; !strings.Contains(got, want) {
			return fmt.Errorf("the status says %q", got)
		}
		return nil
	})
	if log := r.Log.String(); strings.Count(log, want) != 1 || !strings.Contains(log, "Kafka does not acknowledge") {
		r.T.Errorf("want one line with %q in the log:\n%s", want, log)
	}
}

// MustStop runs a bridge that must stop by itself, with an error of the class, a hint and
// a message that has all the parts.
func (w *World) MustStop(class bridge.Class, parts ...string) *Running {
	w.T.Helper()
	r := w.Run("")
	r.MustStop(class, parts...)
	return r
}

func (r *Running) MustStop(class bridge.Class, parts ...string) {
	r.T.Helper()
	MustSay(r.T, AsError(r.T, r.Wait()), class, parts...)
	state := monitor.Failed
	switch class {
	case bridge.Lost:
		state = monitor.SlotLost
	case bridge.Gap:
		state = monitor.InGap
	}
	if s := r.Bridge.Status(); s.State != state || s.Ready || s.LastError == "" || !strings.Contains(s.Reason, s.LastError) {
		r.T.Errorf("status %+v, want state %s and the error", s, state)
	}
	if n := strings.Count(r.Log.String(), `"level":"error"`); n != 1 {
		r.T.Errorf("%d errors in the log, want 1", n)
	}
}

func AsError(t *testing.T, err error) *bridge.Error {
	t.Helper()
	e, ok := errors.AsType[*bridge.Error](err)
	if !ok {
		t.Fatalf("got %v, want an error with a class", err)
	}
	return e
}

// MustSay checks what an error tells people.
func MustSay(t *testing.T, e *bridge.Error, class bridge.Class, parts ...string) {
	t.Helper()
	if e.Class != class || e.Database != "shop" || e.Hint == "" {
		t.Errorf("error of class %q in database %q with hint %q, want class %s, database shop and a hint: %v", e.Class, e.Database, e.Hint, class, e)
	}
	for _, part := range parts {
		if !strings.Contains(e.Error(), part) {
			t.Errorf("the error does not say %q: %v", part, e)
		}
	}
}

// MustStopBefore waits until a bridge stops for an event of a transaction that was written
// after an LSN, and makes sure that the transaction is not confirmed.
func (r *Running) MustStopBefore(w *World, written event.LSN, parts ...string) {
	r.T.Helper()
	r.MustStop(bridge.Poison, parts...)
	w.Postgres().MustNotConfirm(written, r.Err.Error())
}

// MustNotConfirm checks that the transaction of an event that a text names, and that was
// written after an LSN, is not confirmed.
func (pg Postgres) MustNotConfirm(written event.LSN, text string) {
	pg.w.T.Helper()
	match := regexp.MustCompile(`event \d+/1/([0-9A-F]+/[0-9A-F]+)/\d+ `).FindStringSubmatch(text)
	if match == nil {
		pg.w.T.Fatalf("the error does not name the event: %s", text)
	}
	commit, err := event.ParseLSN(match[1])
	if err != nil {
		pg.w.T.Fatal(err)
	}
	// What begins at its commit record or before is sent again.
	if confirmed := pg.Confirmed(); commit < written || confirmed > commit {
		pg.w.T.Errorf("%s is confirmed, the transaction at %s, which was written behind %s, must not be", confirmed, commit, written)
	}
}

// MustNotReach checks that what ends before an LSN is not confirmed. WAL that others write meanwhile may be: an LSN from
// before the event would not do.
func (pg Postgres) MustNotReach(written event.LSN) {
	pg.w.T.Helper()
	if confirmed := pg.Confirmed(); confirmed >= written {
		pg.w.T.Errorf("%s is confirmed, the event before %s must not be", confirmed, written)
	}
}
