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

// watcher finds out why no records can arrive from Kafka. It also measures the lag.
type watcher struct {
	*Consumer
	partitions   map[string]int // of each topic
	idle         bool           // it has logged that it has no partitions
	lastAssigned time.Time
}

func (c *Consumer) watch(ctx context.Context) {
	w := watcher{Consumer: c, partitions: map[string]int{}, lastAssigned: time.Now()}
	c.engine.Watch(ctx, "Kafka", c.health.look, w.kafka)
}

// kafka returns why records cannot arrive.
func (w *watcher) kafka(ctx context.Context) error {
	unusable, err := w.topics(ctx)
	if err != nil {
		w.assigned.ends(nil)
		return w.health.explain(err)
	}
	assigned := w.assigned.places()
	ends, err := listOffsets(ctx, w.client, atEnd, assigned...)
	if w.assigned.ends(ends); err != nil {
		err = fmt.Errorf("reach the leaders of the partitions: %w", w.health.explain(err))
	}
	// A member that has just joined may have partitions whose start is not stored yet.
	_, generation := w.client.GroupMetadata()
	if len(assigned) > 0 || generation <= 0 {
		w.lastAssigned, w.idle = time.Now(), false
	}
	spare := time.Since(w.lastAssigned) > engine.WatchInterval*3/2
	err = cmp.Or(unusable, err, w.health.membership(spare, len(assigned) > 0))
	if err == nil && spare && !w.idle {
		w.idle = true
		w.log.Event(ctx, slog.LevelInfo, "consume: the consumer has no partitions, because other members of its group have them all")
	}
	return err
}

// topics returns what is wrong with the topics to read, and logs what is wrong with those to write.
func (w *watcher) topics(ctx context.Context) (unusable, err error) {
	names := w.client.GetConsumeTopics()
	if regex, _ := w.client.OptValue(kgo.ConsumeRegex).(bool); regex && len(names) == 0 {
		unusable = errors.New("no topic matches Config.Topics")
	}
	if slices.Sort(names); w.cfg.DeadLetters != "" {
		names = append(names, w.cfg.DeadLetters)
	}
	described, err := describe(ctx, w.client, names...)
	if err != nil {
		return nil, err
	}
	var targets error
	for _, name := range names {
		topic := described[name]
		if before, known := w.partitions[name]; known && len(topic.Partitions) > before {
			w.client.ForceMetadataRefresh() // the client would look after five minutes
		}
		w.partitions[name] = len(topic.Partitions)
		problem := kerr.ErrorForCode(topic.ErrorCode)
		if errors.Is(problem, kerr.UnknownTopicOrPartition) {
			w.health.miss(name)
			problem = fmt.Errorf("topic %s does not exist", name)
		} else if problem != nil {
			problem = fmt.Errorf("topic %s: %w", name, problem)
		}
		switch tier, own := w.tiers[name]; {
		case tier > 0, name == w.cfg.DeadLetters:
			targets = errors.Join(targets, problem)
		case !own: // `walferry dlq replay` creates the replay topic
			unusable = errors.Join(unusable, problem)
		}
	}
	if targets != nil {
		w.log.State(ctx, slog.LevelWarn, "consume: records that fail will keep their place, until their retry topics and dead-letter topic are usable", "error", targets)
	}
	return unusable, nil
}
