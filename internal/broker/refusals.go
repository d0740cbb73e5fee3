package broker

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// Refuser is a sink whose destination often refuses single events after Publish has returned. Such a refusal fails any other sink, and the
// next one repeats all that was in flight. A Refuser puts a dead letter in the place of the event, and goes on.
type Refuser interface {
	// UseFallbacks is called before the first event. The sink closes f.
	UseFallbacks(f Fallbacks)
}

// Parker is a Refuser that calls Keep and Park for every event. So a bridge also gives it the events of keys that are parked already. Otherwise
// each of their letters would wait for all events in flight. It gets fallbacks under every policy, so that it can offer Failure.GiveUp.
type Parker interface {
	Refuser
	// ParksEach only marks the type.
	ParksEach()
}

// Serializer is a sink that can run a function as if it were the callback of an event.
type Serializer interface {
	// BetweenCallbacks calls do while no callback runs. It must not be called from one.
	BetweenCallbacks(do func())
}

// Fallbacks prepares dead letters.
type Fallbacks interface {
	// Keep copies what the dead letter of ev would need. Call it within Publish, once that can no longer reject ev.
	Keep(ev *decode.Event) Fallback
	Close()
}

// Fallback is the dead letter that an event in flight may become. Any goroutine may call it, when all earlier events of the key have ended.
type Fallback interface {
	// Size returns how many bytes it holds. That is 0 if the event was too large to be kept.
	Size() int
	// Park stores the letter if an earlier event of the key has become one, and the key waits for that. Call it before the event is sent.
	Park(ctx context.Context) (stored bool, err error)
	// ByRule reports whether Refuse would store the letter because of the configuration, without a decision of the operator.
	ByRule(cause sink.EventError) bool
	// Refuse stores the letter if the configuration or a decision of the operator says so.
	Refuse(ctx context.Context, cause sink.EventError) (stored bool, err error)
	// GiveUp stores the letter after a call of Failure.GiveUp. Size must not be 0.
	GiveUp(ctx context.Context, reason string) (stored bool, err error)
}

// Failure describes an event that a sink keeps sending in vain.
type Failure struct {
	route.EventRef
	Reason    string
	Committed time.Time
	// GiveUp has the sink put a dead letter in the place of the event, unless a request that has already begun delivers it. It does not wait,
	// and may be called repeatedly, but not within Config.Failing. It is nil if the sink cannot do that.
	GiveUp func()
}
