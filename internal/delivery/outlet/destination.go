package outlet

import (
	"context"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/state"
)

// File returns the configuration's side of edit.Compare. --adopt-slot holds only until a session has recorded its destination, so that two
// instances cannot take a position from each other again and again.
func (o *Outlet) File() edit.File {
	f := database.FileOf(o.DB)
	f.AdoptSlot = f.AdoptSlot && !o.recorded
	return f
}

// RecordDestination stores where this leader publishes, unless the store says so already. Call it after all checks, and before the first event.
func (s *Session) RecordDestination(ctx context.Context, systemID string) error {
	if s.Store == nil {
		return nil
	}
	key := s.DB.CheckpointKey()
	record := s.File().Record
	if !record.Equal(edit.RecordIn(s.Store.Values(), key, systemID)) {
		if err := s.Store.Write(ctx, state.Values{state.DestinationKey.Of(key): record.Encode(systemID)}); err != nil {
			return err
		}
	}
	s.recorded = true
	return nil
}
