package wal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// waitEvery is how often Await polls the slot.
const waitEvery = 250 * time.Millisecond

// Slot implements source.Source for a replication slot.
type Slot struct {
	Config replication.Config // without Conn
	// NotPolled, if not nil, fails if polling has rows that a new slot would not send.
	NotPolled func(context.Context, *pgx.Conn) error
	db        database.DB
}

// New returns the source of a database that reads the slot with the given name. It connects to nothing.
func New(db database.DB, name string) Slot {
	_, tables := db.Tables()
	return Slot{Config: replication.Config{Slot: name, Publication: db.Database.Publication, Tables: tables, LocalOnly: db.Database.SkipReplicated}, db: db}
}

// checkpoint reads the stored values, and fails if they have no checkpoint.
func (s Slot) checkpoint(ctx context.Context) (*checkpoint.Checkpoint, state.Values, error) {
	c, values, err := s.db.ReadCheckpoints(ctx)
	if err == nil && c == nil {
		err = s.db.NoCheckpoint()
	}
	return c, values, err
}

// Verify implements source.Source.
func (s Slot) Verify(ctx context.Context, conn *pgx.Conn) (m source.Moment, _ state.Values, _ error) {
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return m, nil, err
	}
	publication, err := s.db.CheckPublication(ctx, conn, s.Config.Tables)
	if err != nil {
		return m, nil, err
	}
	look, err := s.look(ctx, conn, server)
	if err != nil {
		return m, nil, err
	}
	if err := look.ReadCheckpoint(ctx, s.db); err != nil {
		return m, nil, err
	}
	m = source.Moment{Snapshot: look.Slot.Snapshot, LSN: look.Slot.SnapshotLSN}
	return m, look.Values, s.agrees(ctx, look, publication)
}

// agrees completes a look that has its checkpoint. It fails unless a bridge could continue from there.
func (s Slot) agrees(ctx context.Context, look *Look, p *replication.Publication) error {
	if look.Unusable != nil {
		return explainDropped(look.Unusable, look.Checkpoint)
	}
	if look.Checkpoint == nil {
		return s.db.NoCheckpoint()
	}
	timelines, err := readTimelines(ctx, look.conn, look.server)
	if err != nil {
		return err
	}
	found, err := look.ReadEnd(ctx, timelines, p)
	if err != nil {
		return explainDropped(err, look.Checkpoint)
	}
	aligned := *look.Checkpoint
	aligned.Membership = maps.Clone(aligned.Membership)
	if err := s.db.Align(ctx, look.Values, &aligned, p); err != nil {
		return err
	}
	_, err = aligned.Resume(found)
	return err
}

// readTimelines remembers its result with conn, because it needs a replication connection. The history of one server's timeline never changes.
func readTimelines(ctx context.Context, conn *pgx.Conn, server replication.Server) (replication.Timelines, error) {
	known, key := conn.PgConn().CustomData(), fmt.Sprint("wal.timelines ", server.Timeline)
	if timelines, ok := known[key].(replication.Timelines); ok {
		return timelines, nil
	}
	timelines, err := replication.ReadTimelines(ctx, pg.TargetOf(conn), server)
	if err == nil {
		known[key] = timelines
	}
	return timelines, err
}

// look takes a look at a slot that can be streamed, and fails for any other.
func (s Slot) look(ctx context.Context, conn *pgx.Conn, server replication.Server) (*Look, error) {
	look, err := TakeLook(ctx, conn, server, s.Config.Slot)
	if err != nil {
		return nil, err
	}
	if look.Slot == nil {
		_ = look.ReadCheckpoint(ctx, s.db) // it only improves the hint
	}
	return look, explainDropped(look.Unusable, look.Checkpoint)
}

// explainDropped adds the cure to the error of a missing slot that has left a checkpoint.
func explainDropped(err error, left *checkpoint.Checkpoint) error {
	if left != nil && errors.Is(err, replication.ErrNoSlot) {
		return hint.Errorf("it was dropped: `walferry repair` publishes what it has not sent, and makes a new one", "%v", err)
	}
	return err
}

// staysFree reports whether the slot is free a moment later too. It is free briefly between two sessions of a bridge.
func (s Slot) staysFree(ctx context.Context, conn *pgx.Conn) bool {
	<-time.After(100 * time.Millisecond)
	hold, _ := s.Hold(ctx, conn) // the next look reports an error
	return hold.Holder == ""
}

// Await implements source.Source.
func (s Slot) Await(ctx context.Context, conn *pgx.Conn, m source.Moment, w source.Wait) error {
	if w.Progress != nil {
		w.Progress(0, 0)
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	if _, err := s.db.CheckPublication(ctx, conn, s.Config.Tables); err != nil { // or else the slot would pass rows
		return err
	}
	if err := s.AwaitMatches(ctx, conn, w); err != nil {
		return err
	}
	defer state.Hurry(ctx, s.db.Store)()
	lsn, first, over := m.LSN, event.LSN(0), time.After(w.Timeout)
	remind := w.Reminder()
	for {
		look, err := s.look(ctx, conn, server)
		if err != nil {
			return err
		}
		slot := look.Slot
		if passed, err := hasPassed(ctx, s.db, conn, slot, lsn); passed || err != nil {
			return err
		}
		if !slot.Active && w.WhileFree != nil {
			if err := w.WhileFree(); err != nil {
				return err
			}
		}
		if first == 0 {
			first = slot.Position()
			if !slot.Active && w.Say != nil && s.staysFree(ctx, conn) {
				w.Say(fmt.Sprintf("nobody reads slot %q: start `walferry run`. %s waits for it up to %s. If it is running, `walferry status` says why it has halted",
					slot.Name, w.Command, w.Timeout))
			}
		}
		if slot.Active {
			remind()
		}
		if w.Progress != nil {
			w.Progress(int64(slot.Position()-first)>>10, int64(lsn-first)>>10)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-over:
			return timedOut(w, slot, lsn)
		case <-time.After(waitEvery):
		}
	}
}

// timedOut returns the error for a slot that has not confirmed lsn within Timeout.
func timedOut(w source.Wait, slot *replication.Slot, lsn event.LSN) error {
	next, who := "if `walferry status` says that it lags, wait until it has caught up, or raise --timeout", "a bridge reads it"
	if !slot.Active {
		next, who = "start `walferry run`, then run `walferry "+w.Command+"` again. If it is running, `walferry status` says why it has halted", "nobody reads it"
	}
	return hint.Errorf(next, "slot %q has not confirmed %s within %s, so the broker may not have all rows yet: it is at %s, %s before that, and %s",
		slot.Name, lsn, w.Timeout, slot.Position(), humanize.IBytes(uint64(lsn-slot.Position())), who)
}

// Target implements source.Source.
func (s Slot) Target() guard.Target {
	return guard.Target{
		Deployment: database.DeploymentOf(s.db), Slot: s.Config.Slot, Retention: s.db.Database.RetentionSlot(), Publication: s.Config.Publication,
		Connect: s.db.PG.Connect, Checkpoint: s.db.ReadCheckpoint, Patience: guard.Patience(s.db.Checkpoint.Interval),
	}
}

// RowUse implements source.Source. A slot records nothing in the table.
func (Slot) RowUse(t *config.Outbox) (order string, progress config.ProgressOptions) {
	return t.OrderColumn, config.ProgressOptions{}
}
