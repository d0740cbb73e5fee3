package repair

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/source"
)

// acceptedGap is a gap that was open before the repair took its snapshot, which therefore sees all rows of the gap.
type acceptedGap struct {
	// name is that of the checkpoint before the gap.
	name string

	// skipped are the tables that may have rows in the gap, and that the repair does not read.
	skipped []string
}

// readGaps returns the open gaps, and says which of their events the repair cannot publish.
func (r *repair) readGaps(ctx context.Context) (gaps []acceptedGap, _ error) {
	db := r.DB
	if db.Store == nil || db.Database.Polls() {
		return nil, nil
	}
	current, values, err := db.ReadCheckpoints(ctx)
	key := db.CheckpointKey()
	names := source.OpenGaps(values, key)
	if err != nil || current == nil || len(names) == 0 {
		return nil, err
	}
	err = db.WithSQL(ctx, func(conn *pgx.Conn) error {
		if err := db.Resolve(ctx, conn); err != nil {
			return err
		}
		read := map[string]bool{}
		for _, t := range db.Database.Outbox {
			read[t.Table] = true
		}
		for _, name := range names {
			before, err := ops.SavedCheckpoint(values, key, name)
			if err != nil {
				return err
			}
			losses, err := recovery.AcceptedLosses(ctx, db, conn, before, current, checkpoint.Index(values, key))
			if err != nil {
				return err
			}
			r.Say(fmt.Sprintf("%s is an accepted gap after %s", name, before.Pos))
			for _, line := range losses.Caveats(db.Database) {
				r.Say(line)
			}
			if advice := losses.Replay(db.Database); advice != "" {
				r.Say(advice)
			}
			gaps = append(gaps, acceptedGap{name: name, skipped: skippedTables(read, before, current)})
		}
		return nil
	})
	return gaps, err
}

// skippedTables returns the tables of the checkpoints that are not read.
func skippedTables(read map[string]bool, checkpoints ...*checkpoint.Checkpoint) []string {
	skipped := map[string]bool{}
	for _, c := range checkpoints {
		for name := range c.Membership {
			if isTable := strings.Contains(name, "."); isTable && !read[name] {
				skipped[name] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(skipped))
}

// closeGaps closes the gaps whose rows are all accounted for. Call it after the result of the repair is recorded.
func (r *repair) closeGaps(ctx context.Context, gaps []acceptedGap) error {
	for _, gap := range gaps {
		giveUp := "If consumers do not need those rows: `walferry checkpoint forget " + gap.name + "`"
		switch {
		case r.DryRun:
		case len(gap.skipped) > 0:
			r.Say(gap.name + " stays open, because the rows of " + finding.Some(gap.skipped) + " were not read. " +
				"Repair with a file that has all tables. " + giveUp)
		case r.result.Remaining > 0:
			r.Say(gap.name + " stays open, because rows remain in doubt. " + giveUp)
		default:
			if err := recovery.ForgetGap(ctx, recovery.Options{DB: r.DB}, gap.name); err != nil {
				return bridge.Explain(r.Database.Name, fmt.Errorf("close %s: %w", gap.name, err))
			}
			r.Say("closed " + gap.name)
		}
	}
	return nil
}
