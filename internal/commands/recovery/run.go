package recovery

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// The pause after a failed recovery doubles, because each attempt may scan the tables and repeat their rows.
const (
	firstPause   = 5 * time.Second
	longestPause = 5 * time.Minute
)

// A recovery ends with one of these errors if another instance was faster.
var (
	errSlotInUse        = errors.New("the slot is in use")
	errNothingToRecover = errors.New("there is nothing to recover")
)

// RunBridge runs a bridge. If its slot is lost, it recovers the slot and runs the bridge again immediately, because
// Patroni drops slots that nobody reads.
func RunBridge(ctx context.Context, b *bridge.Bridge, o Options) error {
	var (
		// halted is when the bridge has found the present loss. The next two variables hold for that loss only.
		halted  time.Time
		retries Retries
		// refused is an error that a retry cannot correct. It is returned only after one more attempt to run the bridge,
		// because another instance may have recovered the slot by then.
		refused error
	)
	for ctx.Err() == nil { // after a stop, the next start recovers the slot
		err := b.Run(ctx)
		if o.DB.Database.Polls() || !needsRecovery(err) { // a poller has no slot to recover
			return err
		}
		if since := b.Status().Since; !since.Equal(halted) {
			halted = since
			retries.Reset()
			refused = nil
		}
		if refused != nil {
			return refused
		}
		o.Say("this instance has --recover, so it starts a recovery by itself")
		_, err = Run(ctx, o)
		switch {
		case err == nil, ctx.Err() != nil:
		case errors.Is(err, commands.ErrLocked):
			awaitOtherRecovery(ctx, o)
		case errors.Is(err, errSlotInUse):
			wait.For(ctx, time.Second)
		case errors.Is(err, errNothingToRecover):
			refused = err
		case retries.After(ctx, o.DB.Log, err):
		case match.Of[*OriginalRunsError](err):
			return err
		default:
			refused = err
			wait.For(ctx, firstPause)
		}
	}
	return nil
}

// awaitOtherRecovery waits for the advisory lock. A bridge must not run meanwhile: if the slot is kept, it would fence
// the other recovery.
func awaitOtherRecovery(ctx context.Context, o Options) {
	o.Say("another walferry recovers the slot: waiting for it")
	for {
		pg, err := inspector{&request{Options: o}}.connect(ctx)
		if err == nil {
			pg.close(ctx)
		}
		if !errors.Is(err, commands.ErrLocked) { // the bridge reports any other error
			return
		}
	}
}

// Retries paces the attempts of an unattended recovery. The zero value is ready for use.
type Retries struct{ pause time.Duration }

// Reset makes the next pause the shortest.
func (r *Retries) Reset() { r.pause = 0 }

// After logs the error of an attempt. If another one may succeed without a person, it pauses, and returns true.
func (r *Retries) After(ctx context.Context, log zerolog.Logger, err error) (again bool) {
	explained, ok := errors.AsType[*bridge.Error](err)
	if !ok || !isTemporary(explained.Class, err) {
		log.Error().Err(err).Msg("the recovery has failed")
		return false
	}
	if metConcurrentChange(err) { // its hint is for a person who has run a command
		err = explained.Err
	}
	r.pause = min(max(firstPause, 2*r.pause), longestPause)
	log.Warn().Err(err).Stringer("pause", r.pause).Msg("the recovery has failed, and starts again after a pause")
	wait.For(ctx, r.pause)
	return true
}

// isTemporary reports whether the cause of a failed recovery may end without a person.
func isTemporary(class bridge.Class, err error) bool {
	bridgeWouldRetry := class == bridge.Retry
	poolerHasNoServer := match.SQLState(pgerrcode.ProtocolViolation)(err) // PgBouncer's answer while Postgres restarts
	return bridgeWouldRetry || poolerHasNoServer || metConcurrentChange(err)
}

// metConcurrentChange reports whether a migration or a change of the slot has ended a recovery.
func metConcurrentChange(err error) bool {
	migrationRan := table.Rewritten(err) || errors.Is(err, table.ErrGaveWay)
	slotChanged := errors.Is(err, errSlotChanged)
	return migrationRan || slotChanged
}

// needsRecovery reports whether a bridge has ended because its slot cannot send all unpublished events.
func needsRecovery(err error) bool {
	slotIsIntact := match.When(func(e *replication.GapError) bool { return e.SlotIntact })(err)
	if slotIsIntact || wal.IsOldPrimary(err) {
		return false
	}
	ended, ok := errors.AsType[*bridge.Error](err)
	return ok && (ended.Class == bridge.Lost || ended.Class == bridge.Gap)
}
