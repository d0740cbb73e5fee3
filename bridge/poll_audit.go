package bridge

import (
	"bytes"
	"context"
	"maps"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/broker"
)

// auditedConfig returns the configuration of the sink. Rows are marked before the broker's ends are stored, so those in memory come first.
func (s *pollSession) auditedConfig(ctx context.Context) broker.Config {
	cfg := s.audited(ctx, s.sinkConfig())
	maps.Copy(cfg.Ends, s.polling.ends)
	return cfg
}

// keepEnds stores the ends of a broker.Audited sink until ctx ends, and then once more. An error only makes them older.
func (s *pollSession) keepEnds(ctx context.Context) error {
	sink, ok := s.session.sink.(broker.Audited)
	if !ok || s.state == nil {
		return nil
	}
	notes, err := s.state.Notes()
	if err != nil {
		return err
	}
	defer notes.Close()
	for stored, last := map[string][]byte{}, false; !last; {
		pause(ctx, s.options.Checkpoint.Interval)
		last, s.polling.ends = ctx.Err() != nil, sink.Ends()
		writing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
		for name, end := range s.polling.ends {
			if !bytes.Equal(end, stored[name]) && notes.Put(writing, s.options.CheckpointKey()+checkpoint.EndKey+name, end) == nil {
				stored[name] = end
			}
		}
		cancel()
	}
	return nil
}
