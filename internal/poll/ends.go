package poll

import (
	"bytes"
	"context"
	"maps"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
)

// watchedConfig returns the configuration of the sink. Rows are marked before the broker's ends are stored, so those in memory come first.
func (s *session) watchedConfig(ctx context.Context) broker.Config {
	s.RestoreEnds()
	cfg := s.WithLossWatch(ctx, delivery.Noting(s.DB, s.SinkConfig()))
	maps.Copy(cfg.Ends, s.runner.ends)
	return cfg
}

// Doubt implements downstream.Feed. No position tells which rows are lost. After an error keepEnds tries again.
func (s *session) Doubt(ctx context.Context, _ event.LSN) error {
	s.runner.doubts.Store(true)
	err := New(s.DB).Doubt(ctx)
	s.runner.doubts.Store(err != nil)
	return err
}

// keepEnds stores the ends of the sink until ctx ends, and then once more. An error only makes them older. While a loss is not stored, they stay
// as they are, so that the next process finds it again.
func (s *session) keepEnds(ctx context.Context) error {
	if s.DB.Store == nil {
		return nil
	}
	notes, err := state.SharedNotes(s.DB.Store)
	if err != nil {
		return err
	}
	defer notes.Close()
	for stored, last := map[string][]byte{}, false; !last; {
		wait.For(ctx, s.DB.Checkpoint.Interval)
		last, s.runner.ends = ctx.Err() != nil, s.Ends()
		writing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
		safe := !s.runner.doubts.Load() || s.Doubt(writing, 0) == nil
		for name, end := range s.runner.ends {
			if safe && !bytes.Equal(end, stored[name]) && notes.Put(writing, state.Ends.Key(name).Of(s.DB.CheckpointKey()), end) == nil {
				stored[name] = end
			}
		}
		cancel()
	}
	return nil
}
