package saga

// A step's Timeout says how long the business waits, which may be days. If a consumer gives up a message, the saga does not wait that
// long: it takes an earlier due time, repeats the command then, and returns to its time limit. The repeats are no timeouts. So a fault
// that lasts has the same outcome as without them.

import "time"

// The pause before a repeat doubles each time that the same message is given up. Each failure leaves a dead letter.
const (
	firstRepeatPause   = 5 * time.Second
	longestRepeatPause = 10 * time.Minute
)

// receiveGivenUp notes that a consumer has given up a message about an action of a step. message names it in the history.
func (p *progress) receiveGivenUp(s *step, a action, message, reason string) {
	event := message + " given up"
	earlier := p.entry(s.Name, event)
	p.record(s.Name, event, reason)
	p.announce(news{event: messageGivenUp, step: s.Name})
	isAwaited := s == p.current() && s.awaits() == a
	hasRepeat := p.Remaining > 0
	if !isAwaited || hasRepeat {
		return
	}
	pause := firstRepeatPause
	for range p.entry(s.Name, event).Repeats {
		pause = min(2*pause, longestRepeatPause)
	}
	// While a consumer tries a message, the timeout notice of its saga waits behind it. If the notice were late each time, no timeout
	// would count, and the saga would become stuck. So a message that has failed before is repeated only if its attempts would end in time.
	var attemptsTook time.Duration
	if earlier.Event != "" {
		attemptsTook = min(p.now.Sub(p.lastSent(s)), p.now.Sub(earlier.latest()))
	}
	if p.now.Add(pause + attemptsTook).Before(p.limit) {
		p.Remaining = p.limit.Sub(p.now.Add(pause))
	}
}

// reachDueTime repeats the command, or times out if the time limit has passed.
func (p *progress) reachDueTime() {
	s := p.current()
	if s != nil && p.Remaining > 0 && p.now.Before(p.limit) {
		p.repeat(s)
		return
	}
	p.timeOut()
}
