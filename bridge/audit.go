package bridge

import (
	"context"
	"strings"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/broker"
)

// audited returns cfg with what a broker.Audited sink needs. ctx need last only while the sink is opened.
func (s *session) audited(ctx context.Context, cfg broker.Config) broker.Config {
	cfg.Ends, cfg.Lost = s.storedEnds(), func(l broker.Loss) { s.reportLost(context.WithoutCancel(ctx), l) }
	return cfg
}

// storedEnds returns the ends that are stored beside the checkpoint, by name.
func (s *session) storedEnds() map[string][]byte {
	ends := map[string][]byte{}
	if s.store == nil {
		return ends
	}
	for key, value := range s.store.Values() {
		if name, ok := strings.CutPrefix(key, s.options.CheckpointKey()+checkpoint.EndKey); ok {
			ends[name] = value
		}
	}
	return ends
}

// ends implements checkpoint.Keeper.Ends.
func (s *session) ends() map[string][]byte {
	if a, ok := s.sink.(broker.Audited); ok {
		return a.Ends()
	}
	return s.topics.Ends()
}

// awaitAudit ends a session whose sink has lost its broker. A broker that returns may have lost events, and an idle session would not find out.
func (s *session) awaitAudit(ctx context.Context) error {
	if a, ok := s.sink.(broker.Audited); ok {
		return a.Await(ctx)
	}
	return nil
}

// reportLost withdraws all proof of delivery, because it is not known which events are lost, and says so.
func (s *session) reportLost(ctx context.Context, l broker.Loss) {
	const what, hint = " has lost events that it had acknowledged", "`walferry reconcile --repair` publishes what the outbox tables still hold of them"
	ctx, cancel := context.WithTimeout(ctx, lossCheckInterval)
	defer cancel()
	if err := s.doubtSince(ctx, 0); err != nil {
		s.log.Warn().Err(err).Msg("until walferry connects again, `walferry prune` keeps new rows unless `walferry reconcile --repair` has seen them")
	}
	s.metrics.lost.WithLabelValues(s.db.Name).Add(float64(l.Events))
	s.log.Error().Str("reason", l.What).Str("hint", hint).Msg(s.options.Sink.Name() + what)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status.Lost = s.options.Sink.Name() + what + ": " + l.What + "; " + hint
}
