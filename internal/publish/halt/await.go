package halt

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source"
)

// lookEvery is how often a command reads the notes while nobody holds the source.
const lookEvery = time.Second

// AwaitBridge is source.Source.Await for a command. It fails at once if the bridge is paused, or as soon as that has halted before an event.
func AwaitBridge(ctx context.Context, db database.DB, conn *pgx.Conn, m source.Moment, w source.Wait) error {
	paused := func() error {
		p, _ := db.ReadPause(ctx) // the caller reports a store that it needs and cannot read
		return p.Err()
	}
	if err := paused(); err != nil {
		return err
	}
	var looked time.Time
	w.WhileFree = func() error {
		if time.Since(looked) < lookEvery {
			return nil
		}
		looked = time.Now()
		return checkNotHalted(ctx, db, conn)
	}
	if err := db.Source().Await(ctx, conn, m, w); err != nil {
		return cmp.Or(paused(), err)
	}
	return nil
}

// checkNotHalted fails if the source is free because the bridge has halted before an event. It looks twice, because the source is also free between
// two sessions, and the next one may pass the event.
func checkNotHalted(ctx context.Context, db database.DB, conn *pgx.Conn) error {
	first := readHalt(ctx, db)
	if first == nil {
		return nil
	}
	wait.For(ctx, lookEvery)
	if hold, err := db.Source().Hold(ctx, conn); err != nil || hold.Holder != "" {
		return err
	}
	n := readHalt(ctx, db)
	if n == nil || n.Position != first.Position {
		return nil
	}
	verdict := flow.JudgeHalt(database.DeploymentOf(db), Facts(db, n))
	return hint.Errorf(verdict.Cure, "this needs the bridge, which has halted: %s", verdict.Reason)
}

// readHalt returns the note of an event that the bridge does not pass by itself. It returns nil if there is none, or if the store does not tell.
func readHalt(ctx context.Context, db database.DB) *PoisonNote {
	notes, err := Read(ctx, db)
	if err != nil {
		return nil
	}
	n := Open(notes)
	if n == nil || n.Unproven || n.Refused {
		return nil
	}
	return n
}
