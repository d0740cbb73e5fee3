package checkpoint

import (
	"context"
	"maps"
	"time"
)

// walStore is a Store whose writes may make WAL on the server of the slot. That WAL is progress, so each checkpoint would cause the next.
type walStore interface {
	// Awaited reports whether a command waits for a checkpoint.
	Awaited(context.Context) bool
}

// Progress without events is written to a walStore after idleTime, or once it amounts to idleBytes. Until then it is not confirmed either: a slot
// that is ahead of its checkpoint means a gap.
const (
	idleTime  = 30 * time.Second
	idleBytes = 16 << 20
)

// postpones reports whether the checkpoint that is due can wait.
func (k *Keeper) postpones(ctx context.Context, now time.Time) bool {
	store, ok := k.Store.(walStore)
	if !ok || now.Sub(k.wrote) >= idleTime {
		return false
	}
	if k.Waiting != nil && k.Waiting() { // written later, it would hide for how long events have waited
		return false
	}
	p := Merge(k.resumed, k.Progress())
	if p.Last != k.last.Last || p.Commit != k.last.Commit || p.Index != k.last.Index || p.Flushed >= k.last.Flushed+idleBytes {
		return false
	}
	if now.Sub(k.asked) < k.Interval-tick/2 { // the tick after one Interval may be a little early
		return true
	}
	k.asked = now
	stored, err := Parse(k.Store.Values()[k.Key])
	return err == nil && (k.Membership == nil || maps.Equal(stored.Membership, k.Membership())) && !store.Awaited(ctx)
}
