// Package pause begins and ends the pause of a database: `walferry pause` and `walferry resume`. The package bridge says why a source that
// nobody holds proves that a stored pause has taken effect.
package pause

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// lookEvery is how often the commands ask who holds the source.
const lookEvery = 100 * time.Millisecond

// Begin stores a person's pause. If there is one, it keeps its time, and its reason unless a new one is given.
// It takes over the pause of a replay, and returns that replay.
func Begin(ctx context.Context, db database.DB, reason string) (*state.PausingReplay, error) {
	p, err := Read(ctx, db)
	if err != nil {
		return nil, err
	}
	if p == nil {
		p = &state.Pause{Since: time.Now().UTC().Truncate(time.Second)}
	}

	replay := p.Replay
	if reason != "" || replay != nil {
		p.Reason = reason
	}
	p.Replay = nil
	return replay, Put(ctx, db, p)
}

// End removes the pause, and returns it. It returns nil if there was none.
func End(ctx context.Context, db database.DB) (*state.Pause, error) {
	p, err := Read(ctx, db)
	if err != nil || p == nil {
		return nil, err
	}
	return p, Put(ctx, db, nil)
}

// Put stores a pause, or removes the stored one if p is nil.
func Put(ctx context.Context, db database.DB, p *state.Pause) error {
	var value []byte
	if p != nil {
		value = p.Bytes()
	}
	return state.Put(ctx, db.Store, state.PauseKey.Of(db.CheckpointKey()), value)
}

// Read returns the stored pause, or nil.
func Read(ctx context.Context, db database.DB) (*state.Pause, error) {
	values, err := read(ctx, db)
	return state.PauseOf(values, db.CheckpointKey()), err
}

// read returns the stored values. It fails if `walferry init` has not run with this configuration, because no bridge would look there.
func read(ctx context.Context, db database.DB) (state.Values, error) {
	values, err := db.Store.Read(ctx)
	if err != nil || !state.Empty(values, db.CheckpointKey()) {
		return values, err
	}
	if passed, _ := db.Source().Passed(values); passed == nil { // there is no value that it could fail to parse
		return nil, hint.Errorf("use the configuration of the running walferry, or run `walferry init`", "%s has nothing of %s", db.Store.Place(), db.CheckpointKey())
	}
	return values, db.PG.With(ctx, func(conn *pgx.Conn) error { // the source needs no stored value, so Postgres tells whether it is set up
		_, err := db.Source().Hold(ctx, conn)
		return err
	})
}

// AwaitEffect waits until no bridge publishes. Call it after Begin.
func AwaitEffect(ctx context.Context, db database.DB) error {
	switch holder, err := AwaitFree(ctx, db); {
	case err == nil:
		return nil
	case holder != "":
		return hint.Errorf("it may wait for the broker, it or its walsender may hang, or its version knows no pause: `walferry status` says what it does, `walferry pause` waits again",
			"the pause is stored, but has not taken effect: %s still holds the source of the events", holder)
	default:
		return hint.Errorf("each walferry that reaches "+db.Store.Place()+" obeys it; `walferry pause` looks again",
			"the pause is stored, but it is not known whether it has taken effect: %v", err)
	}
}

// AwaitFree waits until nobody holds the source. If it fails, it returns the last holder that it has seen, or "".
func AwaitFree(ctx context.Context, db database.DB) (holder string, err error) {
	hold, err := await(ctx, db, func(h source.Hold) bool { return h.Holder == "" })
	return hold.Holder, err
}

// IdleLimit returns after what time Postgres invalidates the slot if no walferry runs. It is 0 if there is no such limit, or no slot.
func IdleLimit(ctx context.Context, db database.DB) (limit time.Duration) {
	_ = db.PG.With(ctx, func(conn *pgx.Conn) error { // the pause has taken effect either way
		slot, err := replication.ReadSlot(ctx, conn, db.Database.Slot)
		if err == nil {
			limit = slot.IdleLimit
		}
		return err
	})
	return limit
}

// Hold says who holds the source. It returns the zero Hold if nobody does, or if Postgres does not tell soon.
func Hold(ctx context.Context, db database.DB) source.Hold {
	return *cmp.Or(db.PeekHold(ctx), &source.Hold{}) // a pause can end without Postgres
}

// AwaitBridge waits until a bridge has taken the source, and describes it. before is the Hold during the pause. If ctx ends first, taken
// is false, and holder is "" or the one that has never let go.
func AwaitBridge(ctx context.Context, db database.DB, before source.Hold) (holder string, taken bool) {
	hold, err := await(ctx, db, func(h source.Hold) bool { return h.Holder != "" && h != before })
	return hold.Holder, err == nil // the pause has ended either way
}

// await waits until done accepts the hold on the source. It returns the last that it has seen.
func await(ctx context.Context, db database.DB, done func(source.Hold) bool) (hold source.Hold, err error) {
	err = db.PG.With(ctx, func(conn *pgx.Conn) error {
		for tick := time.Tick(lookEvery); ; {
			now, err := db.Source().Hold(ctx, conn)
			if err != nil {
				return err
			}
			if hold = now; done(hold) {
				return nil
			}
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-tick:
			}
		}
	})
	return hold, err
}
