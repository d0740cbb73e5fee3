package downstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/source"
)

// OpeningLimit is the time for all steps that open a session. It is longer than the limits of single steps, whose errors say more.
const OpeningLimit = 2 * OpenTimeout

// ErrSlowOpening is in the error of a session that was not open within its limit.
var ErrSlowOpening = errors.New("the session was not open in time")

// LimitOpening ends the session unless EndOpening is called in time. Otherwise a step that hangs would keep the slot or the lease from a standby.
// ctx is that of the session.
//
// A step may also be slow for a reason, such as millions of dead letters. So the limit doubles after each session that has reached it.
func (s *Session) LimitOpening(ctx context.Context) {
	limit := OpeningLimit << s.slowOpenings
	timer := time.AfterFunc(limit, func() { s.Fail(fmt.Errorf("%w (%s)", ErrSlowOpening, limit)) })
	context.AfterFunc(ctx, func() { timer.Stop() })
	s.opening = timer
}

// EndOpening takes the result of the steps that open the session, and returns the error that ends it, or nil. ctx is that of the session.
func (s *Session) EndOpening(ctx, stop context.Context, err error) error {
	s.opening.Stop()
	cause := context.Cause(ctx)
	switch {
	case errors.Is(cause, ErrSlowOpening):
		s.slowOpenings++
		if err != nil { // it names the step, but has only been interrupted
			cause = fmt.Errorf("%w: %s", cause, err.Error())
		}
		return source.Restart(cause)
	case err != nil:
		return cmp.Or(cause, stop.Err(), err)
	}
	s.slowOpenings = 0
	s.opened = time.Now()
	return nil
}

// steadyAfter is how long a session must be open before it counts as progress that nothing waits.
// On a quiet database, a session that fails at once has caught up too.
const steadyAfter = time.Second

// NoteCaughtUp is for the end of a session that has delivered all that waited at its start.
func (s *Session) NoteCaughtUp() {
	if !s.opened.IsZero() && time.Since(s.opened) >= steadyAfter {
		s.Progressed()
	}
}
