package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/engine"
)

// watcher regularly asks Kafka whether records can arrive, and if not, why. It also measures the lag.
type watcher struct {
	*Consumer
	partitionCounts map[string]int // by topic, at the last check
	// lastActive is when the consumer last had partitions, or was not a member of its group.
	lastActive  time.Time
	loggedSpare bool // since lastActive
}

// check returns why records cannot arrive, or nil.
func (w *watcher) check(ctx context.Context) error {
	topicProblem, err := w.checkTopics(ctx)
	if err != nil {
		w.assigned.ends(nil)
		return w.health.explain(err)
	}
	assigned := w.assigned.places()
	leaderProblem := w.updateEndOffsets(ctx, assigned)
	hasPartitions := len(assigned) > 0
	spare := w.isSpare(hasPartitions)
	groupProblem := w.health.membership(spare, hasPartitions)
	if problem := cmp.Or(topicProblem, leaderProblem, groupProblem); problem != nil {
		return problem
	}
	if spare && !w.loggedSpare {
		w.loggedSpare = true
		w.log.Event(ctx, slog.LevelInfo, "consume: the consumer has no partitions, because other members of its group have them all")
	}
	return nil
}

// updateEndOffsets asks the leaders where the partitions end, which gives the lag.
func (w *watcher) updateEndOffsets(ctx context.Context, partitions []place) error {
	ends, err := listOffsets(ctx, w.client, atEnd, partitions...)
	w.assigned.ends(ends)
	if err != nil {
		return fmt.Errorf("reach the leaders of the partitions: %w", w.health.explain(err))
	}
	return nil
}

// isSpare reports whether the consumer has been a member without partitions for more than one check. One check does not tell: a member that has
// just joined does not count its partitions until their start is stored.
func (w *watcher) isSpare(hasPartitions bool) bool {
	_, generation := w.client.GroupMetadata()
	isMember := generation > 0
	if hasPartitions || !isMember {
		w.lastActive = time.Now()
		w.loggedSpare = false
	}
	return time.Since(w.lastActive) > engine.WatchInterval*3/2
}

// checkTopics returns what is wrong with the topics to read, and logs what is wrong with the retry topics. err is that of the request.
func (w *watcher) checkTopics(ctx context.Context) (readProblem, err error) {
	names := w.client.GetConsumeTopics()
	slices.Sort(names)
	if isRegex, _ := w.client.OptValue(kgo.ConsumeRegex).(bool); isRegex && len(names) == 0 {
		readProblem = errors.New("no topic matches Config.Topics")
	}
	described, err := describe(ctx, w.client, names...)
	if err != nil {
		return nil, err
	}
	var writeProblem error
	for _, name := range names {
		w.notePartitions(name, len(described[name].Partitions))
		problem := w.explainTopic(name, described[name].ErrorCode)
		tier, belongsToGroup := w.tiers[name]
		isRetryTopic := tier > 0
		switch {
		case isRetryTopic:
			writeProblem = errors.Join(writeProblem, problem)
		case belongsToGroup: // the replay topic may be missing, because `walferry dlq replay` creates it
		default:
			readProblem = errors.Join(readProblem, problem)
		}
	}
	if writeProblem != nil {
		w.log.State(ctx, slog.LevelWarn, "consume: records that fail will keep their place, until their retry topics are usable", "error", writeProblem)
	}
	return readProblem, nil
}

// notePartitions tells the client if a topic has grown. By itself, the client would notice only after five minutes.
func (w *watcher) notePartitions(topic string, count int) {
	if before, known := w.partitionCounts[topic]; known && count > before {
		w.client.ForceMetadataRefresh()
	}
	w.partitionCounts[topic] = count
}

// explainTopic returns the error for the code in a topic's metadata, or nil. It also records that a topic is missing.
func (w *watcher) explainTopic(name string, code int16) error {
	err := kerr.ErrorForCode(code)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		w.health.miss(name)
		return fmt.Errorf("topic %s does not exist", name)
	}
	return fmt.Errorf("topic %s: %w", name, err)
}
