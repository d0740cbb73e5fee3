package downstream

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/sink/kafka"
)

// lossCheckInterval is how often we check whether the brokers have lost acknowledged events.
const lossCheckInterval = time.Minute

// RestoreEnds loads the partition end offsets that earlier processes stored with the checkpoint. They reveal whether brokers have lost events.
func (s *Session) RestoreEnds() {
	for topic, value := range s.storedEnds() {
		s.topics.RestoreEnds(topic, value)
	}
}

// topicChecker is a sink that can find out whether it has lost acknowledged events.
type topicChecker interface {
	FindLosses(ctx context.Context) error
	WeakTopics(ctx context.Context, names []string) (weak []string, err error)
	EventBefore(ctx context.Context, topic string, partition int32, offset int64) event.Position
}

// watchTopics reports events that the brokers have acknowledged and lost, until ctx ends.
func (s *Session) watchTopics(ctx context.Context) error {
	topics, checks := s.Sink.(topicChecker)
	for ctx.Err() == nil {
		if checks {
			s.reportLosses(ctx, topics)
			if err := topics.FindLosses(ctx); err != nil && ctx.Err() == nil {
				s.DB.Log.Debug().Err(err).Msg("the ends of topics are not known")
			}
			s.warnOfWeakTopics(ctx, topics)
			s.reportLosses(ctx, topics)
		}
		if err := s.reportNotedTopics(ctx); err != nil && ctx.Err() == nil {
			s.DB.Log.Debug().Err(err).Msg("the identities of topics are not known")
		}
		reported := s.Monitor.Record().Lost
		select {
		case <-ctx.Done():
		case <-time.After(lossCheckInterval):
			s.clearSettledLoss(ctx, reported)
		case <-s.topics.Found:
		}
	}
	if checks {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		s.reportLosses(last, topics) // there may be no next session
	}
	return nil
}

// clearSettledLoss takes a loss out of the status once a command has accounted for its rows. reported is what the
// status said a lossCheckInterval ago, so the withdrawal of the proof has been stored since.
func (s *Session) clearSettledLoss(ctx context.Context, reported string) {
	ctx, cancel := context.WithTimeout(ctx, lossCheckInterval)
	defer cancel()
	if reported == "" || !delivery.LossesSettled(ctx, s.DB) {
		return
	}
	s.Monitor.Update(func(r *monitor.Record) {
		if r.Lost == reported {
			r.Lost = ""
		}
	})
}

func (s *Session) reportLosses(ctx context.Context, topics topicChecker) {
	for _, l := range s.topics.Losses() {
		s.reportLoss(ctx, topics, &l)
	}
}

// warnOfWeakTopics warns once per topic if its replication settings can lose events although the cluster has enough brokers to prevent that.
func (s *Session) warnOfWeakTopics(ctx context.Context, topics topicChecker) {
	names := s.topics.Names()
	if s.DB.Checkpoint.Topic != "" {
		names = append(names, s.DB.Checkpoint.Topic)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return s.judged[name] })
	if len(names) == 0 {
		return
	}
	weak, err := topics.WeakTopics(ctx, names)
	if err != nil {
		return // the next call checks these topics again
	}
	for _, name := range names {
		s.judged[name] = true
	}
	if len(weak) > 0 {
		s.DB.Log.Warn().Strs("topics", weak).
			Str("hint", "give them three replicas (kafka-reassign-partitions.sh), min.insync.replicas=2 and unclean.leader.election.enable=false (kafka-configs.sh --alter)").
			Msg("these topics may lose events that they have acknowledged when one broker fails")
	}
}

// reportLoss reports acknowledged events that the brokers have lost, along with the command that republishes them.
func (s *Session) reportLoss(ctx context.Context, topics topicChecker, l *kafka.Loss) {
	reading, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	after := topics.EventBefore(reading, l.Topic, l.Partition, l.From)
	why := "the partition ends before them"
	where := "topic " + l.Topic
	if l.DeletedID != "" { // the stored ends have that ID, and commands compare it with the topic's
		why = "the topic was deleted"
		where = "deleted " + where
		s.deleted.Store(broker.Identity{Name: l.Topic, ID: l.DeletedID}, true)
	} else {
		s.withdrawProof(ctx, after.CommitLSN)
	}
	hint := repairHint
	if after != (event.Position{}) && s.DB.Database.RetentionSlot() != "" {
		hint += fmt.Sprintf("; `walferry replay --in-place --from %s --until %s` publishes all events since then once more, also those without a row",
			after.CommitLSN, time.Now().UTC().Format(time.RFC3339))
	}
	if l.DeletedID != "" {
		hint += "; if this cluster is a mirror of the former one, first read docs/guides/mirror.md"
	}
	s.Monitor.Lost.Add(float64(l.To - l.From))
	entry := s.DB.Log.Error().Str("topic", l.Topic).Int32("partition", l.Partition).Int64("from_offset", l.From).Int64("to_offset", l.To)
	if after != (event.Position{}) {
		entry = entry.Stringer("after", after)
	}
	if l.Last != (event.Position{}) {
		entry = entry.Stringer("last", l.Last)
	}
	entry.Str("hint", hint).Msg("the brokers have lost events that they had acknowledged: " + why)
	lost := fmt.Sprintf("the brokers have lost acknowledged events: %s, partition %d, offsets %d to %d; %s", where, l.Partition, l.From, l.To-1, hint)
	s.Monitor.Update(func(r *monitor.Record) { r.Lost = lost })
}
