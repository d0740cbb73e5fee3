package prune

import (
	"context"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/publish/deadletter"
)

// purgeLetters deletes the events of the closed dead letters from before a time, if walferry has the right. What stays
// of a letter still tells what has become of its row. isOwn says that the stored values are known to be this database's.
func (o Options) purgeLetters(ctx context.Context, cutoff time.Time, isOwn bool) error {
	n, err := deadletter.Purgeable(ctx, o.DB, cutoff)
	if err != nil || n == 0 {
		return err
	}
	if !isOwn {
		if _, err := database.CheckFile(ctx, o.DB, database.OwnValues); err != nil {
			return err
		}
	}
	if o.DryRun {
		o.Say(plural.Sprintf("would delete the events of %d closed dead letter{|s}", n))
		return nil
	}
	purged, err := deadletter.PurgeBefore(ctx, o.DB, cutoff)
	if err != nil {
		return fmt.Errorf("purge closed dead letters: %w", err)
	}
	if purged.Letters > 0 {
		o.Say(plural.Sprintf("deleted the events of %d closed dead letter{|s}", purged.Letters))
	}
	if held := deadletter.CheckPurged(o.DB, purged); held != nil && !o.Background {
		o.Say(held.Error())
	}
	return nil
}
