package bridge

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/state"
)

// A pause is a value beside the checkpoint. Each instance follows it, and has no session while it lasts, so Postgres never waits for a paused
// bridge. That view lags, so a session also looks at the values that it reads after it has taken the slot. Therefore, once a pause is stored
// and the slot has been free for a moment, nobody publishes: `walferry pause` waits for just that.

// pauseView is what a bridge knows of its pause.
type pauseView struct {
	mu      sync.Mutex
	pause   *state.Pause
	current context.Context // ends when a pause begins or ends
	outdate context.CancelFunc
}

// get returns the pause or nil, and a context that ends when that changes.
func (v *pauseView) get(ctx context.Context) (*state.Pause, context.Context) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.current == nil {
		v.current, v.outdate = context.WithCancel(context.WithoutCancel(ctx))
	}
	return v.pause, v.current
}

func (v *pauseView) set(p *state.Pause) (changed bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	changed, v.pause = (p == nil) != (v.pause == nil), p
	if changed && v.current != nil {
		v.outdate()
		v.current = nil
	}
	return changed
}

// followStore keeps the bridge's view of its pause, its audit and the other instances up to date until ctx ends.
// While the store cannot be read, the last view holds.
func (b *Bridge) followStore(ctx context.Context) error {
	if b.out.DB.Store == nil {
		return nil
	}
	src := b.out.DB.Source()
	var timeline pg.Timeline
	b.out.Follow(ctx, func(values state.Values) {
		b.seeAudit(values)
		b.endPassedHalt(values)
		if now := src.Timeline(values); now != timeline {
			timeline = now
			b.leaveIfSuperseded(ctx, timeline)
		}
		passed, _ := src.Passed(values) // a session reports a checkpoint that cannot be read
		stored := monitor.StoredOf(values, b.out.DB.CheckpointKey(), passed)
		b.monitor.Update(func(r *monitor.Record) { r.Local.Stored = stored })
		if p := b.out.SeePause(values); b.pause.set(p) && p == nil {
			b.options.Log.Info().Msg("the pause has ended")
		}
	})
	return nil
}

// runUnlessPaused runs one session, and drains it when a pause begins. During a pause it waits instead, or fails if Options.Until is set.
func (b *Bridge) runUnlessPaused(stop context.Context, session func(stop context.Context) (bool, error)) (confirmed bool, err error) {
	p, current := b.pause.get(stop)
	unchanged, cancel := context.WithCancel(stop)
	defer cancel()
	defer context.AfterFunc(current, cancel)()
	if err = p.Err(); err == nil {
		confirmed, err = session(unchanged)
	}
	if err != nil && b.out.DB.Store != nil && slices.Contains([]Class{Lost, Gap}, classify(err).class) { // or else `run --recover` would publish during a pause
		if values, readErr := b.out.DB.Store.Read(stop); readErr == nil {
			err = cmp.Or(b.out.SeePause(values).Err(), err)
		}
	}
	switch {
	case unchanged.Err() != nil && errors.Is(err, context.Canceled):
		return confirmed, nil
	case !errors.Is(err, state.ErrPaused) || b.options.Until != 0:
		return confirmed, err
	}
	b.enterPause(err)
	if p == nil { // the session has found the pause, and the view may never have it
		wait.For(unchanged, downstream.NotesRetry)
	} else {
		<-unchanged.Done()
	}
	if still, _ := b.pause.get(stop); still == nil && unchanged.Err() != nil && stop.Err() == nil {
		b.monitor.Enter(monitor.Starting)
	}
	return confirmed, nil
}

func (b *Bridge) enterPause(why error) {
	b.monitor.Update(func(r *monitor.Record) {
		if r.State != monitor.Paused {
			b.options.Log.Warn().Str("hint", state.ResumeHint).Msg(why.Error())
		}
		r.Enter(monitor.Paused)
		r.Hint, r.Holder = state.ResumeHint, ""
	})
}
