package repair

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/poll"
)

// lookPause is the time between two looks at the hosts while one of them may lead to another primary.
const lookPause = 5 * time.Second

// afterPromotion accepts the progress of a poller that a promotion has set back. It returns nil if the bridge may run again.
func afterPromotion(ctx context.Context, o recovery.Options, retries *recovery.Retries) error {
	o.Say("this instance has --recover, so it starts a recovery by itself")
	err := bridge.Explain(o.DB.Database.Name, acceptPromotion(ctx, o))
	if err == nil || ctx.Err() != nil {
		retries.Reset()
		return nil
	}
	if retries.After(ctx, o.DB.Log, err) {
		return nil
	}
	return err
}

func acceptPromotion(ctx context.Context, o recovery.Options) error {
	if hasWaited := awaitOnePrimary(ctx, o); hasWaited {
		return nil // the bridge chooses its server again
	}
	err := o.DB.PG.With(ctx, func(conn *pgx.Conn) error { return recovery.AwaitNoOtherLeader(ctx, o, conn) })
	if err != nil {
		return err
	}
	if hasWaited := awaitOnePrimary(ctx, o); hasWaited { // the old primary may have returned meanwhile
		return nil
	}
	d, err := Inspect(ctx, o.DB)
	if err != nil {
		return err
	}
	if d == nil || !poll.WasSetBackByPromotion(d.Cause) { // another instance was faster, or has the lease now
		wait.For(ctx, time.Second)
		return nil
	}
	_, err = Restore(ctx, Restoration{
		Options:    o,
		Timeout:    resetTimeout,
		Unattended: true,
		Choose: func(why string) (Choice, error) {
			return Undecided, needsChoice(o.DB.Database.Name, bridge.Gap, d.Cause, why)
		},
		Agree: func() error { return nil },
	}, d)
	if err == nil && o.Recovered != nil {
		o.Recovered()
	}
	return err
}

// awaitOnePrimary waits until no host of the DSN can lead to another primary.
func awaitOnePrimary(ctx context.Context, o recovery.Options) (hasWaited bool) {
	for ; ctx.Err() == nil; wait.For(ctx, lookPause) {
		found := o.DB.PG.Look(ctx)
		two := found.TwoPrimaries()
		busy, hasBusyHost := found.Busy()
		switch {
		case two == nil && !hasBusyHost:
			return hasWaited
		case hasWaited:
		case two != nil:
			o.Say("warning: the recovery waits, because " + two.Error() + " (hint: " + two.Hint() + ")")
		default:
			o.Say("warning: the recovery waits, because " + busy.Name() + " has no free connection, and may be another primary")
		}
		hasWaited = true
	}
	return true
}
