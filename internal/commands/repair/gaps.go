package repair

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/source"
)

// acceptedGap is a gap that was open before the command took its snapshot, which therefore sees all rows of the gap.
type acceptedGap struct {
	// name is that of the checkpoint before the gap.
	name string

	// skipped are the tables that may have rows in the gap, and that the command does not read.
	skipped []string

	// description says where the gap is, and which of its events a repair cannot publish.
	description []string
}

// readGaps returns the open gaps.
func readGaps(ctx context.Context, db database.DB) (gaps []acceptedGap, _ error) {
	if db.Store == nil || db.Database.Polls() {
		return nil, nil
	}
	current, values, err := db.ReadCheckpoints(ctx)
	key := db.CheckpointKey()
	names := source.OpenGaps(values, key)
	if err != nil || current == nil || len(names) == 0 {
		return nil, err
	}
	err = db.PG.With(ctx, func(conn *pgx.Conn) error {
		if _, err := db.Resolve(ctx, conn); err != nil {
			return err
		}
		for _, name := range names {
			before, err := commands.SavedCheckpoint(values, key, name)
			if err != nil {
				return err
			}
			losses, err := recovery.AcceptedLosses(ctx, db, conn, before, current, checkpoint.Index(values, key))
			if err != nil {
				return err
			}
			lines := []string{fmt.Sprintf("%s is an accepted gap after %s", name, before.Pos)}
			lines = append(lines, losses.Caveats(db.Database)...)
			if advice := losses.Replay(db.Database); advice != "" {
				lines = append(lines, advice)
			}
			gaps = append(gaps, acceptedGap{name: name, skipped: source.SkippedTables(db.Database.Outbox, before, current), description: lines})
		}
		return nil
	})
	return gaps, err
}

// obstacle returns why the gap must stay open, or nil.
func (gap acceptedGap) obstacle(rowsRemain bool) *hint.Error {
	forget := "`walferry checkpoint forget " + gap.name + "`"
	switch {
	case len(gap.skipped) > 0:
		return &hint.Error{
			Reason: gap.name + " stays open, because the rows of " + finding.Some(gap.skipped) + " were not read",
			Hint:   "use a file that has all tables. If consumers do not need those rows, run " + forget,
		}
	case rowsRemain:
		return &hint.Error{
			Reason: gap.name + " stays open, because rows remain in doubt",
			Hint:   "if consumers do not need those rows, run " + forget,
		}
	}
	return nil
}

func (gap acceptedGap) close(ctx context.Context, o resend.Options) error {
	if err := recovery.ForgetGap(ctx, recovery.Options{DB: o.DB}, gap.name); err != nil {
		return fmt.Errorf("close %s: %w", gap.name, err)
	}
	o.Say("closed " + gap.name)
	return nil
}
