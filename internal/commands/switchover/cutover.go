package switchover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

const version = 1

// Cutover says where polling has ended, and who continues. It is stored as poll.Record.Switched.
type Cutover struct {
	Version     int       `json:"version"`
	Slot        string    `json:"slot"`
	Publication string    `json:"publication"`
	SystemID    string    `json:"system_id"`
	LSN         event.LSN `json:"lsn"`      // the slot sends the transactions that commit from here on
	Snapshot    string    `json:"snapshot"` // sees all others
}

func parseCutover(note string) (*Cutover, error) {
	b := &Cutover{}
	err := json.Unmarshal([]byte(note), b)
	complete := b.Slot != "" && b.Publication != "" && b.LSN != 0
	if err != nil || b.Version != version || !complete {
		return nil, hint.Errorf("use the version of walferry that has written it",
			"polling has ended, but column switched of walferry_poll.pollers cannot be read")
	}
	return b, nil
}

// cutover returns the Cutover for the start and the snapshot of the new slot. A dry run has neither.
func (s *switchover) cutover(start event.LSN, snapshot string) *Cutover {
	return &Cutover{
		Version:     version,
		Slot:        s.wal.Database.Slot,
		Publication: s.Publication,
		SystemID:    s.server.SystemID,
		LSN:         start,
		Snapshot:    snapshot,
	}
}

// finished returns the Cutover if an earlier run has made the slot, and otherwise nil. It fails if no switch has made
// the existing slot, or if a bridge has used the slot and the slot is gone.
func (s *switchover) finished(ctx context.Context, p *progress) (*Cutover, error) {
	name := s.wal.Database.Slot
	slot, err := replication.ReadSlot(ctx, s.conn, name)
	switch {
	case err != nil && !errors.Is(err, replication.ErrNoSlot):
		return nil, err
	case slot == nil && !p.fenced():
		return nil, nil
	case !p.fenced():
		return nil, hint.Errorf(fmt.Sprintf("if nobody needs it: SELECT pg_catalog.pg_drop_replication_slot(%s)", pg.QuoteLiteral(name)),
			"slot %q exists already, and does not begin where polling ends", name)
	}
	b, err := parseCutover(p.record.Switched)
	if err != nil {
		return nil, err
	}
	if slot == nil {
		c, err := checkpoint.Parse(p.values[s.wal.CheckpointKey()])
		slotWasUsed := err == nil && c.SystemID == b.SystemID && c.Pos > b.LSN
		if slotWasUsed {
			return nil, hint.Errorf("use the configuration with slot and publication, and run `walferry repair`",
				"the database was switched at %s, and slot %q was dropped later", b.LSN, name)
		}
		return nil, nil
	}
	if err := slot.Check(s.server.Database); err != nil {
		return nil, err
	}
	s.tell("an earlier run has switched the database, at %s", b.LSN)
	slotWasUsed := slot.Active || slot.ConfirmedFlush != b.LSN
	if s.DryRun || slotWasUsed {
		return b, nil
	}
	// The earlier run may have ended after it created the slot, and before it enabled failover.
	creator, err := s.connectWalsender(ctx)
	if err != nil {
		return nil, err
	}
	defer creator.Close(ctx)
	return b, creator.SetFailover(ctx, name)
}
