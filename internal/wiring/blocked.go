package wiring

import "time"

// blockage is what must change for the broker to take an event.
type blockage struct {
	why   string
	since time.Time
}

// waiting is the broker.Config.Waiting of every sink.
func (o Options) waiting(why string) {
	if why != "" {
		o.Log.Warn().Str("reason", why).Msg(o.Sink.Name() + " does not take an event, waiting until it does")
	}
	if o.blocked == nil {
		return
	}
	now := &blockage{why, time.Now()}
	if before := o.blocked.Load(); before != nil && before.why != "" {
		now.since = before.since
	}
	o.blocked.Store(now)
}

// Blocked returns what must change for the broker to take an event, or "", and since when events wait. o must come from Options.Shared.
func Blocked(o Options) (why string, since time.Time) {
	if o.blocked == nil || o.blocked.Load() == nil {
		return "", since
	}
	b := o.blocked.Load()
	return b.why, b.since
}
