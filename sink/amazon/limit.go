package amazon

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/sender"
)

// The range of MaximumMessageSize, which counts the body and the attributes.
const (
	lowestLimit  = 1 << 10
	highestLimit = 1 << 20
)

// limitTimeout is short, because the events for other targets wait meanwhile.
const limitTimeout = 5 * time.Second

// limitIn returns the limit of a target with these settings, which may be nil.
func (s *service) limitIn(settings map[string]string) int {
	if limit, err := strconv.Atoi(settings["MaximumMessageSize"]); err == nil && limit >= lowestLimit {
		return min(limit, highestLimit)
	}
	return s.defaultLimit
}

// readLimit asks for the limit. Without an answer it returns the last one, or the highest, so that an outage makes no event poison.
func (t *target) readLimit(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, limitTimeout)
	defer cancel()
	if settings, failure := t.settings(ctx); t.hasAnswered(failure) {
		t.limit.Store(int64(t.service.limitIn(settings)))
	}
	t.limit.CompareAndSwap(0, highestLimit)
	return int(t.limit.Load())
}

// fit makes a new message fit the target, or rejects it. It first asks for the limit again, which may have been raised.
func (t *target) fit(ctx context.Context, e *envelope) error {
	if e.size <= max(lowestLimit, int(t.limit.Load())) {
		return nil
	}
	limit := t.readLimit(ctx)
	switch e.shrinkTo(limit); {
	case e.size > highestLimit:
		return route.Reject(route.TooLarge, t.service.tooLarge, e.size, highestLimit)
	case e.size > limit:
		return route.Reject(route.TooLarge, "it has %d bytes with its encoding and attributes, the %s's MaximumMessageSize allows %d", e.size, t.service.noun, limit)
	}
	return nil
}

// refit deals with the messages that may have failed for their size. The limit has then been lowered, or fit could not read it.
func (t *target) refit(ctx context.Context, batch []*message, outcomes []sender.Outcome) {
	limit := sync.OnceValue(func() int { return t.readLimit(ctx) })
	for i, m := range batch {
		o := &outcomes[i]
		e := &m.Data.Own
		switch alone := o.Particular || len(batch) == 1; {
		case !alone && o.Status == batchTooLong: // the limit of a topic is also that of a batch
			o.Meaning = sender.Refused // the sender splits it without a pause
		case alone && t.service.causeOf(o.Status) == mayBeTooLarge && e.size > lowestLimit:
			e.shrinkTo(lowestLimit) // the role may not be allowed to read the limit
			if e.size > limit() {   // only Publish can make a claim check, so the event must pass it again
				t.abort(broker.NewError(sink.Retry, "", fmt.Errorf("%s now takes only messages of %d bytes", t.name, limit())))
			}
		}
	}
}
