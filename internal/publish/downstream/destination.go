package downstream

import (
	"context"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
)

// RecordDestination stores where this leader publishes, unless the store says so already. Call it after all checks, and before the first event.
func (s *Session) RecordDestination(ctx context.Context, systemID string) error {
	if s.Store == nil {
		return nil
	}
	key := s.DB.CheckpointKey()
	record := s.File().Record
	stored := configchange.RecordIn(s.Store.Values(), key, systemID)
	routing, notes, err := delivery.FollowRouting(ctx, s.DB, s.Store.Values(), stored)
	if err != nil {
		return err
	}
	record.Routing = routing
	if !record.Equal(stored) {
		if err := s.writeRecord(ctx, state.DestinationKey.Of(key), record.Encode(systemID)); err != nil {
			return err
		}
	}
	s.recorded = true
	return notes.Write(ctx, s.Store)
}

func (s *Session) writeRecord(ctx context.Context, key string, value []byte) error {
	// With exactly-once, the store shares the producer of the events, which refuses what is larger than max_record.
	if s.DB.ExactlyOnce && len(key)+len(value) > int(s.DB.Kafka.MaxRecord) {
		return state.Put(ctx, s.DB.Store, key, value)
	}
	return s.Store.Write(ctx, state.Values{key: value})
}
