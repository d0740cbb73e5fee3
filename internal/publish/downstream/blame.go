package downstream

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source"
)

// A broker or a proxy may end the connection because of one event, without saying so. That event is found in two steps.
//
// First, if two sessions begin with the same event and both lose their connection, the next ones send events singly, and then in growing
// groups. An event that loses the connection while it is alone is the suspect.
//
// During an outage, any event would do that. So in the second step, some sessions send the suspect, and others hold it back and send later
// events of its topic: see control. The suspect is poison only if it fails each time, and the others pass each time.

// experiment has a letter for each session of the second step: s sends the suspect, and c is a control. The two do not simply alternate,
// because the sessions of a load balancer with one broken server would do the same.
const experiment = "sscsccss"

const (
	sentSingly = 8           // how many events a careful session sends before the first group
	healthyFor = time.Minute // a session that lasts so long ends the search
	maxFailed  = 1000        // see search.failed
)

// search is the state of the search for such an event. It lasts over sessions.
type search struct {
	// firsts has the first event of each table or prefix in the last session that has lost its connection.
	firsts map[event.Position]bool
	// careful is true once two such sessions have begun with the same event. Sessions then begin with single events.
	careful bool
	// suspect is the event that has lost the connection while it was alone in flight, or nil.
	suspect *route.EventRef
	// step is how many sessions in a row have had the result that blames the suspect. It is the index of the next session in experiment.
	step int
	// failed has the events that have failed as controls, so that they are not chosen again. It has at most maxFailed of them.
	failed map[event.Position]bool
	// advanced is true if the last session has added a step, and a control has passed by now. Experimenting resets it.
	advanced bool
}

// attempt is what one session contributes to the search.
type attempt struct {
	began   time.Time        // when its first event was sent
	sent    uint             // the number of its events
	firsts  []event.Position // its first event of each decode.Event.Source, or the zero position
	single  *route.EventRef  // the event that has failed while it was alone
	control *control         // nil unless the suspect is held back
}

func (s *search) suspects(at event.Position) bool {
	return s.suspect != nil && s.suspect.Position == at
}

// poison returns the error that blames the suspect.
func (s *search) poison() error { return refusal(*s.suspect, broker.EndsConnection) }

func (s *search) advance() {
	s.step = min(s.step+1, len(experiment))
	s.advanced = strings.Contains(experiment[:s.step], "c")
}

// note counts an event that is about to be sent.
func (a *attempt) note(ev *decode.Event) {
	if a.sent == 0 {
		a.began = time.Now()
	}
	a.sent++
	if a.firsts[ev.Source] == (event.Position{}) {
		a.firsts[ev.Source] = ev.Position
	}
}

// sendCarefully sends an event of a session that follows several lost connections.
func (s *Session) sendCarefully(ctx context.Context, ev *decode.Event, at time.Time) error {
	switch n := s.attempt.sent; {
	case n <= sentSingly, s.search.firsts[ev.Position]:
		return s.sendAlone(ctx, ev, at)
	case bits.OnesCount(n) == 1: // each group is twice as large as the one before
		if err := s.feed.AwaitAcks(ctx); err != nil {
			return err
		}
	}
	return s.feed.Publish(ctx, s.Publisher.Traced(s.Sink), ev, at)
}

func (s *Session) sendSuspect(ctx context.Context, ev *decode.Event, at time.Time) error {
	switch poison := s.search.poison(); {
	case s.Blames(ev.Position), s.Publisher.Decided(poison, ev.Committed):
		return poison
	case experiment[s.search.step] == 'c':
		return s.beginControl(ctx, ev, at)
	}
	err := s.sendAlone(ctx, ev, at)
	if err == nil {
		s.search.suspect = nil
		s.search.step = 0
		s.search.failed = nil
		s.showFailing("")
	}
	return err
}

// continueSearch records how a session has ended, and returns the error to report for it.
func (s *Session) continueSearch(ctx context.Context, err error) error {
	a := &s.attempt
	if a.control != nil {
		return s.endControl(ctx, err)
	}
	lastedLong := a.sent > 0 && time.Since(a.began) > healthyFor
	failedAtEvent := a.single != nil || s.stuck(err)
	if lastedLong && !failedAtEvent {
		s.search = search{}
	}
	if !broker.IsDisconnected(err) || a.sent == 0 || !s.Retries(err) {
		return err
	}
	search := &s.search
	firsts := map[event.Position]bool{}
	for _, at := range a.firsts {
		firsts[at] = at != event.Position{}
		search.careful = search.careful || search.firsts[at]
	}
	search.firsts = firsts
	switch {
	case a.single == nil:
	case search.suspects(a.single.Position):
		search.advance()
	default:
		search.suspect = a.single
		search.step = 1
		s.DB.Log.Warn().Stringer("position", a.single.Position).Msg("the connection has ended while only this event was in flight; testing whether it is the cause")
	}
	return err
}

// endControl evaluates a session that has held the suspect back.
func (s *Session) endControl(ctx context.Context, err error) error {
	c := s.attempt.control
	search := &s.search
	c.timer.Stop()
	over := errors.Is(err, errControlOver) || s.stuck(err)
	endedInOrder := over || err == nil // the leg of a catch-up may end first
	switch {
	case c.unanswered != event.Position{}:
		if search.failed == nil || len(search.failed) >= maxFailed {
			search.failed = map[event.Position]bool{}
		}
		search.failed[c.unanswered] = true
		search.step = 0
	case c.passed > 0 && endedInOrder:
		search.advance()
	default:
		search.failed = nil
		search.step = 0
	}
	if c.passed == 0 && (endedInOrder || broker.IsDisconnected(err)) {
		s.noteSuspect(ctx)
	}
	if over { // a halt at a later event must wait until the suspect is published
		return source.Restart(fmt.Errorf("the connection to %s keeps ending at event %s: %w", s.DB.Sink.Name(), search.suspect.Position, errControlOver))
	}
	return err
}

// noteSuspect lets `walferry dlq show` name a suspect for which no control has passed, and `walferry dlq add` decide on it.
func (s *Session) noteSuspect(ctx context.Context) {
	n := s.unproven(s.search.poison())
	if s.Store == nil {
		return
	}
	s.showFailing(n.Position)
	if s.Poison.Note != nil && s.Poison.Note.Position == n.Position {
		return
	}
	s.logUnproven(n)
	s.writeNote(ctx, n)
}
