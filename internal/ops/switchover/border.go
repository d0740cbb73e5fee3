package switchover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

const version = 1

// Border says where polling has ended, and who continues. It is stored as poll.Record.Switched.
type Border struct {
	Version     int       `json:"version"`
	Slot        string    `json:"slot"`
	Publication string    `json:"publication"`
	SystemID    string    `json:"system_id"`
	LSN         event.LSN `json:"lsn"`      // the slot sends the transactions that commit from here on
	Snapshot    string    `json:"snapshot"` // sees all others
}

func parseBorder(note string) (*Border, error) {
	b := &Border{}
	if json.Unmarshal([]byte(note), b) != nil || b.Version != version || b.Slot == "" || b.Publication == "" || b.LSN == 0 {
		return nil, hint.Errorf("use the version of walferry that has written it", "polling has ended, but column switched of walferry_poll.pollers cannot be read")
	}
	return b, nil
}

func (s *switchover) border() *Border {
	b := &Border{Version: version, Slot: s.wal.Database.Slot, Publication: s.Publication, SystemID: s.server.SystemID}
	if s.lease != nil {
		b.LSN, b.Snapshot = s.creator.Start, s.snapshot.XIDs
	}
	return b
}

// finished returns the Border if an earlier run has made the slot. It fails if the slot is that of somebody else, or was used and is gone.
func (s *switchover) finished(ctx context.Context) (*Border, error) {
	name := s.wal.Database.Slot
	slot, err := replication.ReadSlot(ctx, s.conn, name)
	switch {
	case err != nil && !errors.Is(err, replication.ErrNoSlot):
		return nil, err
	case slot == nil && s.record.Switched == "":
		return nil, nil
	case s.record.Switched == "":
		return nil, hint.Errorf(fmt.Sprintf("if nobody needs it: SELECT pg_drop_replication_slot(%s)", replication.QuoteLiteral(name)),
			"slot %q exists already, and does not begin where polling ends", name)
	}
	b, err := parseBorder(s.record.Switched)
	if err != nil {
		return nil, err
	}
	if slot == nil {
		if c, err := checkpoint.Parse(s.values[s.wal.CheckpointKey()]); err == nil && c.SystemID == b.SystemID && c.Pos > b.LSN {
			return nil, hint.Errorf("use the configuration with slot and publication, and run `walferry repair`", "the database was switched at %s, and slot %q was dropped later", b.LSN, name)
		}
		return nil, nil
	}
	if err := slot.Check(s.server.Database); err != nil {
		return nil, err
	}
	s.tell("an earlier run has switched the database, at %s", b.LSN)
	if s.DryRun || slot.Active || slot.ConfirmedFlush != b.LSN {
		return b, nil
	}
	if err := s.connectWalsender(ctx); err != nil {
		return nil, err
	}
	return b, s.creator.SetFailover(ctx, name) // that run may have ended just before this
}

// fence fails if the lease has expired and a poller has taken it, which may have published rows of the slot.
func (s *switchover) fence(ctx context.Context) error {
	note, _ := json.Marshal(s.border()) // marshaling strings and numbers cannot fail
	if err := s.lease.Fence(ctx, s.conn, string(note)); err != nil {
		return err
	}
	s.tell("ended polling for good, at %s: each instance that polls exits", s.creator.Start)
	return nil
}

// writeCheckpoint records that all rows before the slot are accounted for, with their exceptions.
func (s *switchover) writeCheckpoint(ctx context.Context) error {
	place := s.wal.Store
	if place == nil {
		return nil
	}
	store, err := place.Acquire(ctx, s.server.SystemID)
	if err != nil {
		return err
	}
	defer store.Close()
	o, start := s.wal.Remember(store.Values()), s.creator.Start
	server := checkpoint.ServerState{
		Slot: o.Database.Slot, SystemID: s.server.SystemID, Timelines: s.creator.Timelines, Start: start, WALEnd: s.snapshot.LSN, Membership: s.publication.Membership,
	}
	streak := delivery.Resume(o, store.Values(), server)
	streak.Forget(0)
	if err := streak.Follow(ctx, o, server.Membership); err != nil {
		return err
	}
	streak.Recovered(0, s.snapshot.XIDs, true, 0)
	values := s.account.book.HandOver(o, s.account.owed)
	maps.Copy(values, s.account.leftOutRows.Values(o))
	streak.Settle(s.account.owed)
	if err := store.Write(ctx, values); err != nil {
		return fmt.Errorf("record the rows that polling has left alone: %w", err)
	}
	o.Database.PrefixGiven = true // polling has published no logical messages, so none is published by default
	resume := checkpoint.Resume{From: replication.Progress{Flushed: start}, Snapshot: s.snapshot.XIDs}
	first := delivery.FirstCheckpoint{Server: server, Publication: s.publication, Resume: resume, Streak: streak}
	if err := first.Write(ctx, o, store); err != nil {
		return err
	}
	s.tell("wrote the first checkpoint to %s", place.Place())
	return nil
}

// persist comes last: a slot without its checkpoint would look like a gap.
func (s *switchover) persist(ctx context.Context) error {
	if err := s.creator.Persist(ctx, s.wal.Database.Slot); err != nil {
		return err
	}
	s.Say("created slot " + s.wal.Database.Slot)
	return nil
}
