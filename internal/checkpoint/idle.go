package checkpoint

import (
	"context"
	"maps"
	"time"
)

// walStore is a Store whose writes may make WAL on the server of the slot.
// That WAL is progress, so each checkpoint would cause the next.
type walStore interface {
	// Awaited reports whether a command waits for a checkpoint.
	Awaited(context.Context) bool
}

// Progress without events is written to a walStore after idleTime, or once it amounts to idleBytes.
// Until then it is not confirmed either: a slot that is ahead of its checkpoint means a gap.
const (
	idleTime  = 30 * time.Second
	idleBytes = 16 << 20
)

// postpones reports whether the checkpoint that is due can wait.
func (k *Keeper) postpones(ctx context.Context, now time.Time) bool {
	store, makesWAL := k.Store.(walStore)
	isOverdue := now.Sub(k.wrote) >= idleTime
	if !makesWAL || isOverdue || !k.isIdle() {
		return false
	}

	// The last two questions cost more, so they are asked once in an Interval.
	// The tick after one Interval may be a little early.
	hasJustAsked := now.Sub(k.asked) < k.Interval-tick/2
	if hasJustAsked {
		return true
	}
	k.asked = now
	return k.hasStoredMembership() && !store.Awaited(ctx)
}

// isIdle reports whether the progress since the last checkpoint is only a little WAL without events.
func (k *Keeper) isIdle() bool {
	// A checkpoint that is written later would hide for how long events have waited.
	eventsWait := k.Waiting != nil && k.Waiting()
	if eventsWait {
		return false
	}
	p := Merge(k.resumed, k.Progress())
	hasNewEvents := p.Last != k.last.Last || p.Commit != k.last.Commit || p.Index != k.last.Index
	hasMuchWAL := p.Flushed >= k.last.Flushed+idleBytes
	return !hasNewEvents && !hasMuchWAL
}

// hasStoredMembership reports whether the stored checkpoint has the present state of the publication.
func (k *Keeper) hasStoredMembership() bool {
	stored, err := Parse(k.Store.Values()[k.Key])
	if err != nil {
		return false
	}
	return k.Membership == nil || maps.Equal(stored.Membership, k.Membership())
}
