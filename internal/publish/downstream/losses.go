package downstream

import (
	"context"
	"maps"
	"slices"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/state"
)

// WithLossWatch returns cfg with what a broker.LossWatcher sink needs. ctx need last only while the sink is opened.
func (s *Session) WithLossWatch(ctx context.Context, cfg broker.Config) broker.Config {
	cfg.Ends = s.storedEnds()
	cfg.Lost = func(l broker.Loss) { s.reportLost(context.WithoutCancel(ctx), l) }
	return cfg
}

// NamesNewTopic implements checkpoint.Keeper.EndIsUrgent. A checkpoint proves the delivery of rows, so the deletion of their topic must be
// noticeable from then on.
func (s *Session) NamesNewTopic(name string, stored, end []byte) bool {
	b, ok := s.DB.Broker.(broker.Readable)
	return ok && !slices.Equal(b.Acknowledged(name, stored), b.Acknowledged(name, end))
}

// storedEnds returns the ends that are stored beside the checkpoint, by name.
func (s *Session) storedEnds() map[string][]byte {
	if s.Store == nil {
		return map[string][]byte{}
	}
	return maps.Collect(state.Ends.In(s.Store.Values(), s.DB.CheckpointKey()))
}

// Ends implements checkpoint.Keeper.Ends.
func (s *Session) Ends() map[string][]byte {
	if a, ok := s.Sink.(broker.LossWatcher); ok {
		return a.Ends()
	}
	return s.topics.Ends()
}

// awaitDisconnect ends a session whose sink has lost its broker. A broker that returns may have lost events, and an idle session would not find out.
func (s *Session) awaitDisconnect(ctx context.Context) error {
	if a, ok := s.Sink.(broker.LossWatcher); ok {
		return a.Await(ctx)
	}
	return nil
}

const repairHint = "`walferry repair` publishes what the outbox tables still hold of them"

// reportLost withdraws all proof of delivery, because it is not known which events are lost, and says so.
func (s *Session) reportLost(ctx context.Context, l broker.Loss) {
	ctx, cancel := context.WithTimeout(ctx, lossCheckInterval)
	defer cancel()
	s.withdrawProof(ctx, 0)
	s.announceLoss(l)
}

// withdrawProof withdraws the totals, and the source's proof from an LSN on. A deleted topic does not need that: each command finds it by its ID.
func (s *Session) withdrawProof(ctx context.Context, since event.LSN) {
	if err := s.feed.Doubt(ctx, since); err != nil {
		s.DB.Log.Warn().Err(err).Msg("until walferry connects again, `walferry prune` keeps new rows unless `walferry repair` has seen them")
	}
	s.feed.WithdrawTotals()
}

// announceLoss shows a loss in the log, the status and the metric.
func (s *Session) announceLoss(l broker.Loss) {
	what := s.DB.Sink.Name() + " has lost events that it had acknowledged"
	if l.Unproven {
		what = "it is unknown whether " + s.DB.Sink.Name() + " has kept the events that it had acknowledged"
	}
	s.deleted.Store(l.Deleted, true)
	s.Monitor.Lost.Add(float64(l.Events))
	s.DB.Log.Error().Str("reason", l.What).Str("hint", repairHint).Msg(what)
	lost := what + ": " + l.What + "; " + repairHint
	s.Monitor.Update(func(r *monitor.Record) { r.Lost = lost })
}

// reportNotedTopics reports deleted topics that the sink does not know, such as those that only a backfill or a repair has published to.
func (s *Session) reportNotedTopics(ctx context.Context) error {
	readable, ok := s.DB.Broker.(broker.Readable)
	if !ok || s.DB.Store == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lossCheckInterval)
	defer cancel()

	// With JetStream, a read fetches the whole bucket. So it only confirms what the followed values show, which may
	// lack a recent repair.
	if followed := s.followed.Load(); followed != nil {
		suspected, err := s.unreportedDeletions(ctx, readable, *followed)
		if len(suspected) == 0 {
			return err
		}
	}
	values, err := state.ReadAgain(ctx, s.DB.Store)
	if err != nil {
		return err
	}
	deleted, err := s.unreportedDeletions(ctx, readable, values)
	for _, t := range deleted {
		s.announceLoss(broker.Loss{What: delivery.Title(t) + " was deleted", Events: 1, Deleted: t}) // the number is not known
	}
	return err
}

// unreportedDeletions returns the deleted topics among values, except those that were reported, or that the sink reports.
func (s *Session) unreportedDeletions(ctx context.Context, readable broker.Readable, values state.Values) ([]broker.Identity, error) {
	deleted, err := delivery.DeletedTopics(ctx, s.DB, values)
	return slices.DeleteFunc(deleted, func(t broker.Identity) bool {
		_, reported := s.deleted.Load(t)
		return reported || slices.Contains(readable.Acknowledged(t.Name, s.Ends()[t.Name]), t)
	}), err
}
