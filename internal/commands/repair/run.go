package repair

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// HowToChoose names the choice for rows of which nothing tells whether they were delivered.
const HowToChoose = "`walferry repair --backfill` publishes them. If they are not for these consumers, as after a restore into staging, " +
	"`walferry repair --no-backfill` leaves them out"

const (
	// resetTimeout limits each step of a restoration that nobody watches.
	resetTimeout = time.Minute
	// migrationPause is the time between two looks for a table that a migration has yet to create.
	migrationPause = 2 * time.Second
)

// RunBridge is `walferry run --recover`. It recovers from gaps as recovery.RunBridge does, and a poller from a promotion.
// It also survives a reset of the database, but only if no row is to be published:
// otherwise a person must choose what becomes of the rows.
func RunBridge(ctx context.Context, b *bridge.Bridge, o recovery.Options) error {
	var retries recovery.Retries
	for {
		err := recovery.RunBridge(ctx, b, o)
		ended, ok := errors.AsType[*bridge.Error](err)
		if !ok || ended.Class == bridge.Poison || match.Of[*recovery.OriginalRunsError](err) {
			return err
		}
		if poll.WasSetBackByPromotion(err) {
			err = afterPromotion(ctx, o, &retries)
		} else {
			err = afterReset(ctx, o, ended, &retries)
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// afterReset restores the deployment of a bridge that has ended. It returns nil if the bridge may run again.
func afterReset(ctx context.Context, o recovery.Options, ended *bridge.Error, retries *recovery.Retries) error {
	d, err := awaitTables(ctx, o)
	if d == nil || err != nil || !d.Unbounded {
		return ended
	}
	_, err = Restore(ctx, Restoration{
		Options:    o,
		Timeout:    resetTimeout,
		Unattended: true,
		Choose: func(why string) (Choice, error) {
			return Undecided, needsChoice(ended.Database, ended.Class, ended.Err, why)
		},
		Agree: func() error { return nil },
	}, d)
	if err == nil || ctx.Err() != nil {
		retries.Reset()
		return nil
	}
	if left, failed := Inspect(ctx, o.DB); left == nil && failed == nil { // another instance was faster
		return nil
	}
	if errors.Is(err, errNeedsPerson) {
		return ended
	}
	if retries.After(ctx, o.DB.Log, err) {
		return nil
	}
	return err
}

// needsChoice ends a bridge because only a person can say what becomes of some rows. why describes these rows.
func needsChoice(database string, class bridge.Class, cause error, why string) error {
	return &bridge.Error{Database: database, Class: class, Err: cause, Hint: why + ". " + HowToChoose}
}

// awaitTables is Inspect, but waits for the application's migration to create the tables that a reset has dropped. It
// returns nil if a table is missing and nothing shows a reset.
func awaitTables(ctx context.Context, o recovery.Options) (*source.Damage, error) {
	said := false
	for ctx.Err() == nil {
		d, err := Inspect(ctx, o.DB)
		if d == nil || err != nil {
			return nil, err
		}
		err = setup.CheckTablesExist(ctx, o.DB)
		if err == nil {
			return d, nil
		}
		wasReset := d.Unbounded && d.Kind != flow.NeverSetUp
		if !errors.Is(err, replication.ErrNoTable) || !wasReset {
			return nil, err
		}
		if !said {
			o.Say(err.Error() + ": walferry waits for a migration to create it")
			said = true
		}
		wait.For(ctx, migrationPause)
	}
	return nil, ctx.Err()
}
