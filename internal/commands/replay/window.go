// Package replay republishes events that a bridge has already published. It reads them from the WAL kept by a second replication slot,
// the retention slot, and rejects requests for WAL that is no longer kept. It never changes the bridge's slot or checkpoint.
package replay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// Window is the WAL range that can be replayed: the transactions with From <= commit LSN < To.
type Window struct {
	Slot string    `json:"slot"` // the name of the slot that retains WAL for replays
	From event.LSN `json:"from_lsn"`
	To   event.LSN `json:"to_lsn"`
	// FromTime and ToTime bound the times that a replay can request. They come from past checkpoints, and are zero until one is old enough.
	FromTime time.Time `json:"from_time,omitzero"`
	ToTime   time.Time `json:"to_time,omitzero"`
	// Interrupted are the replays that can be resumed, the oldest first.
	Interrupted []*State `json:"interrupted,omitempty"`
	// Warnings say why a replay of the whole range may be incomplete. Only ReadWindow sets them.
	Warnings []string `json:"warnings,omitempty"`
	// Warning has the Warnings as one line.
	Warning string `json:"-"`

	entries  []checkpoint.Entry // the past checkpoints between From and To, oldest first
	hasMoved bool               // a past or saved checkpoint is before From
}

// String describes the window in LSNs and times.
func (w *Window) String() string {
	times := "the times of this range are not known yet: use --from-lsn"
	if !w.FromTime.IsZero() {
		times = fmt.Sprintf("or with --since from %s to %s", w.FromTime.Format(time.RFC3339), w.ToTime.Format(time.RFC3339))
	}
	return fmt.Sprintf("from %s to %s, %s", w.From, w.To, times)
}

// skew is how much the clocks of Postgres and of the bridge may differ.
const skew = time.Minute

// ReadWindow returns the WAL range that can currently be replayed.
func ReadWindow(ctx context.Context, db database.DB) (w *Window, err error) {
	err = withConnection(ctx, db, func(conn *pgx.Conn) error {
		p, err := read(ctx, db) // read the checkpoint first, so that it cannot be newer than the end of WAL read below
		if err != nil {
			return err
		}
		slot, err := replication.ReadSlot(ctx, conn, db.Database.RetentionSlot())
		if err != nil {
			return err
		}
		server, err := replication.ReadServer(ctx, conn)
		if err != nil {
			return err
		}
		if err := slot.Check(server.Database); err != nil {
			return err
		}
		if err := wal.CheckWAL(ctx, conn, slot.Name); wal.IsLost(err) {
			return err
		}
		timelines, err := replication.ReadTimelines(ctx, pg.TargetOf(conn), server)
		if err != nil {
			return err
		}
		w, err = p.window(slot.ConfirmedFlush, checkpoint.ServerState{Slot: slot.Name, SystemID: server.SystemID, Timelines: timelines, WALEnd: slot.SnapshotLSN})
		if err != nil {
			return err
		}
		if err := p.warnOfLaterChanges(ctx, conn, db.Database.Publication, w.From, w.warn); err != nil {
			return err
		}
		p.warnOfRepair(timelines, w.From, w.warn)
		return w.markRunning(ctx, conn)
	})
	return w, bridge.Explain(db.Database.Name, replayError(&db, err))
}

func (w *Window) warn(text string) {
	w.Warnings = append(w.Warnings, text)
	w.Warning = "warning: " + strings.Join(w.Warnings, "; ")
}

// markRunning finds the replays that still have their temporary slot.
func (w *Window) markRunning(ctx context.Context, conn *pgx.Conn) error {
	for _, s := range w.Interrupted {
		_, err := replication.ReadSlot(ctx, conn, slotPrefix+s.ID)
		if err != nil && !errors.Is(err, replication.ErrNoSlot) {
			return err
		}
		s.Running = err == nil
	}
	return nil
}

// withConnection calls do with a connection to the database. It fails if no WAL is retained for replays.
func withConnection(ctx context.Context, db database.DB, do func(*pgx.Conn) error) error {
	if db.Database.RetentionSlot() == "" {
		return hint.Errorf(fromTable+". "+
			"To keep the WAL of later events, set retain.max_bytes, and run `walferry init` and `walferry reload`",
			"no WAL is kept for replays of database %q", db.Database.Name)
	}
	return db.PG.With(ctx, do)
}

// positions holds a database's data from the checkpoint topic: its checkpoints and the states of interrupted replays.
type positions struct {
	store   state.Store
	key     string
	values  map[string][]byte
	current *checkpoint.Checkpoint
}

// read loads the database's checkpoints and replay states from the checkpoint topic. It fails if there is no current checkpoint.
func read(ctx context.Context, db database.DB) (p *positions, err error) {
	p = &positions{store: db.Store, key: db.CheckpointKey()}
	if p.current, p.values, err = db.ReadCheckpoints(ctx); err == nil && p.current == nil {
		err = db.NoCheckpoint()
	}
	return p, err
}

// checkpoints returns the past, the current and the saved checkpoints. It leaves out a saved one that cannot be read.
func (p *positions) checkpoints() []checkpoint.Checkpoint {
	known := append(checkpoint.Index(p.values, p.key), *p.current)
	for _, name := range checkpoint.SavedNames(p.values, p.key) {
		if saved, err := commands.SavedCheckpoint(p.values, p.key, name); err == nil {
			known = append(known, *saved)
		}
	}
	return known
}

// window returns the WAL range that can be replayed. It begins at from, the LSN of the second slot that keeps WAL for replays.
// It ends no later than the current checkpoint.
func (p *positions) window(from event.LSN, found checkpoint.ServerState) (*Window, error) {
	left, err := p.current.CommonHistory(found)
	if err != nil {
		return nil, err
	}
	w := &Window{Slot: found.Slot, From: from, To: min(p.current.Pos, left)}
	for _, s := range p.states() {
		if s.checkResumable(w, found) == nil {
			w.Interrupted = append(w.Interrupted, s)
		}
	}
	w.hasMoved = slices.ContainsFunc(p.checkpoints(), func(c checkpoint.Checkpoint) bool { return c.Pos < from })
	end := w.To
	for _, e := range slices.Backward(checkpoint.Index(p.values, p.key)) {
		if !e.On(found.SystemID, found.Timelines) || e.Pos > end { // an entry beyond a later one is in WAL that a restore has discarded
			continue
		}
		end = e.Pos
		if e.Pos >= from {
			w.entries = append(w.entries, e)
		}
	}
	slices.Reverse(w.entries)
	if len(w.entries) == 0 {
		return w, nil
	}
	earliest := w.entries[0].Time.Add(skew + time.Second - 1).Truncate(time.Second) // rounded up, because it is printed in seconds
	if earliest.Before(p.current.Time) {
		w.FromTime = earliest
		w.ToTime = p.current.Time
	}
	return w, nil
}
