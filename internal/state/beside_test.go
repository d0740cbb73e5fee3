package state

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/walferry/walferry/sink"
)

// plainSink notes what is done with it.
type plainSink struct {
	sink.Sink
	failed error
	steps  []string
}

func (s *plainSink) Failed() error { return s.failed }

func (s *plainSink) Flush(context.Context) error {
	s.steps = append(s.steps, "flush")
	return s.failed
}

type serialSink struct{ *plainSink }

func (s serialSink) BetweenCallbacks(do func()) {
	s.steps = append(s.steps, "lock")
	do()
	s.steps = append(s.steps, "unlock")
}

func TestAddBeside(t *testing.T) {
	failure := errors.New("failed")
	for want, c := range map[string]struct {
		serializes        bool
		ofEvent, ofLetter error
	}{
		"flush store done":       {},
		"flush":                  {ofEvent: failure},
		"store lock done unlock": {serializes: true},
		"":                       {serializes: true, ofEvent: failure},
		"store":                  {serializes: true, ofLetter: failure},
	} {
		plain := &plainSink{failed: c.ofEvent}
		var beside sink.Sink = plain
		if c.serializes {
			beside = serialSink{plain}
		}
		store := func() error {
			plain.steps = append(plain.steps, "store")
			return c.ofLetter
		}
		err := AddBeside(t.Context(), beside, store, func(error) { plain.steps = append(plain.steps, "done") })
		if got := strings.Join(plain.steps, " "); got != want || (err == nil) != strings.Contains(want, "done") {
			t.Errorf("got %q and the error %v, want %q", got, err, want)
		}
	}
}
