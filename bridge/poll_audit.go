package bridge

import (
	"bytes"
	"context"
	"maps"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/source/poll"
)

// auditedConfig returns the configuration of the sink. Rows are marked before the broker's ends are stored, so those in memory come first.
func (s *pollSession) auditedConfig(ctx context.Context) broker.Config {
	s.restoreEnds()
	cfg := s.audited(ctx, delivery.Noting(s.base, s.sinkConfig()))
	maps.Copy(cfg.Ends, s.polling.ends)
	return cfg
}

// doubtPolled is doubtSince for polling, where no position tells which rows are lost. After an error keepEnds tries again.
func (s *session) doubtPolled(ctx context.Context) error {
	s.polling.doubts.Store(true)
	err := poll.New(s.base).Doubt(ctx)
	s.polling.doubts.Store(err != nil)
	return err
}

// keepEnds stores the ends of the sink until ctx ends, and then once more. An error only makes them older. While a loss is not stored, they stay
// as they are, so that the next process finds it again.
func (s *pollSession) keepEnds(ctx context.Context) error {
	if s.state == nil {
		return nil
	}
	notes, err := s.state.Notes()
	if err != nil {
		return err
	}
	defer notes.Close()
	for stored, last := map[string][]byte{}, false; !last; {
		pause(ctx, s.options.Checkpoint.Interval)
		last, s.polling.ends = ctx.Err() != nil, s.ends()
		writing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
		safe := !s.polling.doubts.Load() || s.doubtPolled(writing) == nil
		for name, end := range s.polling.ends {
			if safe && !bytes.Equal(end, stored[name]) && notes.Put(writing, s.options.CheckpointKey()+checkpoint.EndKey+name, end) == nil {
				stored[name] = end
			}
		}
		cancel()
	}
	return nil
}
