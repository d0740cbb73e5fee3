package switchover

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/replication"
)

// handover is what the slot takes over from polling, once the pending rows are published.
type handover struct {
	// creator has the temporary slot, which starts at the cutover.
	creator *replication.SlotCreator

	// publication has not changed its tables while that slot was created.
	publication *replication.Publication

	// rows are the rows before the cutover. The caller of reachCutover must close them.
	rows *rows

	// exceptions are the rows before the cutover that do not count as delivered.
	exceptions exceptions
}

// replacePolling publishes the last rows of polling, fences the pollers, and writes the first checkpoint of the slot.
func (s *switchover) replacePolling(ctx context.Context, lease *poll.Lease, final *progress, creator *replication.SlotCreator) (*Cutover, error) {
	leased, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stopRenewing := wait.Background(leased, fail, lease.Keep)
	h, err := s.reachCutover(leased, lease, final, creator)
	stopRenewing()
	if h != nil {
		defer h.rows.close(ctx)
	}
	if err := cmp.Or(context.Cause(leased), err); err != nil {
		return nil, err
	}
	cutover := s.cutover(creator.Start, h.rows.snapshot.XIDs)
	if err := s.endPolling(ctx, lease, h, cutover); err != nil {
		s.markPublished(ctx, lease, h.rows.snapshot)
		return nil, err
	}
	return cutover, nil
}

// reachCutover creates a temporary slot, and publishes the rows that are pending in its snapshot.
func (s *switchover) reachCutover(ctx context.Context, lease *poll.Lease, final *progress, creator *replication.SlotCreator) (_ *handover, err error) {
	publication, err := s.createSlot(ctx, creator)
	if err != nil {
		return nil, err
	}
	rows, err := s.openRows(ctx, creator.Snapshot, final)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			rows.close(ctx)
		}
	}()
	pending, _, err := s.checkPending(ctx, rows)
	if err != nil {
		return nil, err
	}
	exceptions, err := s.readExceptions(ctx, rows)
	if err != nil {
		return nil, err
	}
	if err := s.renewLease(ctx, lease); err != nil {
		return nil, err
	}
	if pending > 0 {
		if err := s.publish(ctx, rows); err != nil {
			return nil, err
		}
	}
	return &handover{creator: creator, publication: publication, rows: rows, exceptions: exceptions}, nil
}

// createSlot creates the temporary slot. It checks the publication before and after, because the slot waits for
// transactions that may alter it.
func (s *switchover) createSlot(ctx context.Context, creator *replication.SlotCreator) (after *replication.Publication, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	_, tables := s.wal.Tables()
	err = s.wal.PG.With(ctx, func(conn *pgx.Conn) error {
		before, err := replication.CheckPublication(ctx, conn, s.Publication, tables)
		if err != nil {
			return err
		}
		s.Say("creating a slot, which waits for all transactions that are open now")
		if err := creator.Create(ctx); err != nil {
			return err
		}
		if after, err = replication.CheckPublication(ctx, conn, s.Publication, tables); err != nil {
			return err
		}
		if changed := before.Membership.Changed(after.Membership); changed != "" {
			return hint.Errorf("run the command again", "while the slot was created, %s", changed)
		}
		return nil
	})
	return after, err
}

// renewLease fails if a poller has taken the lease, and so may have published the pending rows. Keep notices that only
// with its next renewal.
func (s *switchover) renewLease(ctx context.Context, lease *poll.Lease) error {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	return lease.Renew(ctx, s.conn)
}

// endPolling stores all that the slot needs. It fails if the lease has expired and a poller has taken it, because that
// poller may have published rows of the slot.
func (s *switchover) endPolling(ctx context.Context, lease *poll.Lease, h *handover, cutover *Cutover) error {
	if err := lease.Pass(ctx, s.conn, h.rows.snapshot); err != nil {
		return err
	}
	note, _ := json.Marshal(cutover) // marshaling strings and numbers cannot fail
	if err := lease.Fence(ctx, s.conn, string(note)); err != nil {
		return err
	}
	s.tell("ended polling permanently, at %s: each instance that polls exits", cutover.LSN)
	return s.writeCheckpoint(ctx, h)
}

// writeCheckpoint records that all rows before the slot are accounted for, with their exceptions.
func (s *switchover) writeCheckpoint(ctx context.Context, h *handover) error {
	place := s.wal.Store
	if place == nil {
		return nil
	}
	store, err := place.Acquire(ctx, s.server.SystemID)
	if err != nil {
		return err
	}
	defer store.Close()
	db := s.wal.Remember(store.Values())
	snapshot := h.rows.snapshot
	server := checkpoint.ServerState{
		Slot:       db.Database.Slot,
		SystemID:   s.server.SystemID,
		Timelines:  h.creator.Timelines,
		Start:      h.creator.Start,
		WALEnd:     snapshot.LSN,
		Membership: h.publication.Membership,
	}
	// The new streak covers all transactions but those of the owed rows. Nothing of an earlier slot's streak counts.
	streak := delivery.Resume(db, store.Values(), server)
	streak.Forget(0)
	if err := streak.Follow(ctx, db, h.publication); err != nil {
		return err
	}
	streak.Recovered(0, snapshot.XIDs, true, 0)
	values := h.rows.evidence.HandOver(db, h.exceptions.owed)
	maps.Copy(values, h.exceptions.leftOut.Values(db))
	streak.Settle(h.exceptions.owed)
	if err := store.Write(ctx, values); err != nil {
		return fmt.Errorf("record the rows that polling has left alone: %w", err)
	}
	db.Database.PrefixGiven = true // polling has published no logical messages, so none is published by default
	resume := checkpoint.Resume{From: replication.Progress{Flushed: server.Start}, Snapshot: snapshot.XIDs}
	first := delivery.FirstCheckpoint{Server: server, Publication: h.publication, Resume: resume, Streak: streak}
	if err := first.Write(ctx, db, store); err != nil {
		return err
	}
	s.tell("wrote the first checkpoint to %s", place.Place())
	return nil
}
