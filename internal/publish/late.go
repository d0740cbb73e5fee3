package publish

import (
	"context"
	"slices"
	"sync"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// lateLetters implements broker.Fallbacks.
//
// The keys that it parks are not those of Publisher.Parked. Their later events still go to the sink, and become dead letters when it is their
// turn there. So the letters of a key are stored in order, and the other keys do not wait.
type lateLetters struct {
	p *Publisher
	// parked has the delivery.Key of each event in flight that has become a dead letter, with park_keys. A key is added once its letter is stored.
	parked sync.Map

	// mu guards the following fields. It is held while a letter is stored, so letters are stored one at a time.
	mu     sync.Mutex
	writer state.LetterStorer
	stored func(*state.Letter)
	room   int // how many more keys may be parked
}

// fallback implements broker.Fallback.
type fallback struct {
	all    *lateLetters
	letter *state.Letter // nil if the bytes of the event were not kept
	ref    route.EventRef
	key    delivery.Key // zero unless the event parks its key
	stored route.Kind   // empty until the letter is stored
	parked bool         // its key was parked before it was published
}

func (all *lateLetters) Keep(ev *decode.Event) broker.Fallback {
	p := all.p
	f := &fallback{}
	if p.tracer != nil && p.tracer.kept != nil { // its span tells what has become of the event
		f = p.tracer.kept
	}
	*f = fallback{all: all, ref: route.Ref(ev, "")}
	if p.sources[ev.Source].ParkKeys {
		f.key = delivery.KeyOf(p.router, ev)
	}
	if l := p.letterOf(ev); p.Save(l) {
		l.WAL = slices.Clone(l.WAL)
		f.letter = l
	}
	f.parked = p.parking
	return f
}

func (all *lateLetters) Close() { all.writer.Close() }

func (f *fallback) Size() int {
	if f.letter == nil {
		return 0
	}
	return len(f.letter.WAL)
}

func (f *fallback) Park(ctx context.Context) (stored bool, err error) {
	if _, parked := f.all.parked.Load(f.key); !parked && !f.parked {
		return false, nil
	}
	if f.letter == nil {
		return false, &route.PoisonError{EventRef: f.ref, Kind: state.KindParked, Reason: whyParked}
	}
	return f.store(ctx, state.KindParked, whyParked)
}

func (f *fallback) ByRule(cause sink.EventError) bool { return f.allowed(cause) && !f.decided(cause) }

func (f *fallback) Refuse(ctx context.Context, cause sink.EventError) (stored bool, err error) {
	if !f.allowed(cause) && !f.decided(cause) {
		return false, nil
	}
	return f.store(ctx, KindOf(f.all.p.db, cause), cause.Why())
}

func (f *fallback) GiveUp(ctx context.Context, reason string) (stored bool, err error) {
	return f.store(ctx, route.Refused, reason)
}

// allowed reports whether the configuration wants the letter.
func (f *fallback) allowed(cause sink.EventError) bool {
	p := f.all.p
	return f.letter != nil && Diverts(p.sources[f.ref.Source], KindOf(p.db, cause))
}

// decided reports whether a person wants the letter.
func (f *fallback) decided(cause sink.EventError) bool {
	return f.letter != nil && f.all.p.isDecided(cause, f.letter.Committed)
}

func (f *fallback) store(ctx context.Context, kind route.Kind, reason string) (stored bool, err error) {
	all := f.all
	parks := kind != state.KindParked && f.key != delivery.Key{}
	all.mu.Lock()
	defer all.mu.Unlock()
	if parks && all.room <= 0 {
		return false, tooManyParked(f.letter)
	}
	f.letter.Kind = kind
	f.letter.Reason = reason
	if err := all.writer.Store(ctx, f.letter); err != nil {
		if all.p.StoreFailed != nil && ctx.Err() == nil {
			all.p.StoreFailed(f.letter, err)
		}
		return false, err
	}
	if parks {
		all.parked.Store(f.key, true)
		all.room--
	}
	f.stored = kind
	all.stored(f.letter)
	return true, nil
}
