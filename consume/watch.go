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
)

const (
	watchInterval = 2 * time.Second
	// tolerance is how long a condition may last before it is logged. Joining a group takes seconds, and so do some handlers.
	tolerance = 5 * time.Second
	// hangLimit is how long no handler may return before the consumer is not ready, unless Config.Timeout is longer.
	hangLimit = 30 * time.Second

	logNotReady    = "consume: the consumer is not ready"
	logUnavailable = "consume: something that the handler needs is unavailable; records wait, and use up no attempts"
)

// watcher finds out why a consumer is not consuming, and says so. It also measures the lag.
type watcher struct {
	*Consumer
	partitions map[string]int // of each topic
	returns    uint64         // of handlers
	idle       bool           // it has logged that it has no partitions

	lastReady, lastStall, lastReturn, lastAssigned time.Time
}

func (c *Consumer) watch(ctx context.Context) {
	now := time.Now()
	w := watcher{Consumer: c, partitions: map[string]int{}, lastReady: now, lastReturn: now, lastAssigned: now}
	c.health.set(errConnecting)
	defer c.health.set(errNotRunning)
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		err := cmp.Or(w.kafka(ctx), w.handlers(ctx))
		if ctx.Err() != nil {
			return
		}
		c.log.flush(ctx, logPeriod)
		w.conclude(ctx, err)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-c.health.look:
		}
	}
}

func (w *watcher) conclude(ctx context.Context, err error) {
	w.health.set(err)
	if stalled, _ := w.engine.outage(); stalled > 0 {
		w.lastStall = time.Now()
	}
	if err != nil {
		if time.Since(w.lastReady) > tolerance && w.log.state(ctx, slog.LevelWarn, logNotReady, "error", err) {
			w.warned.Store(true)
		}
		return
	}
	if w.lastReady = time.Now(); time.Since(w.lastStall) > tolerance && w.warned.Swap(false) {
		w.log.forget(logNotReady, logUnavailable)
		w.log.event(ctx, slog.LevelInfo, "consume: the consumer is ready again")
	}
}

// kafka returns why records cannot arrive.
func (w *watcher) kafka(ctx context.Context) error {
	unusable, err := w.topics(ctx)
	if err != nil {
		w.engine.ends(nil)
		return w.health.explain(err)
	}
	assigned := w.engine.places()
	ends, err := listOffsets(ctx, w.client, atEnd, assigned...)
	if w.engine.ends(ends); err != nil {
		err = fmt.Errorf("reach the leaders of the partitions: %w", w.health.explain(err))
	}
	// A member that has just joined may have partitions whose start is not stored yet.
	_, generation := w.client.GroupMetadata()
	if len(assigned) > 0 || generation <= 0 {
		w.lastAssigned, w.idle = time.Now(), false
	}
	spare := time.Since(w.lastAssigned) > watchInterval*3/2
	err = cmp.Or(unusable, err, w.health.membership(spare, len(assigned) > 0))
	if err == nil && spare && !w.idle {
		w.idle = true
		w.log.event(ctx, slog.LevelInfo, "consume: the consumer has no partitions, because other members of its group have them all")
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
		w.log.state(ctx, slog.LevelWarn, "consume: records that fail will keep their place, until their retry topics and dead-letter topic are usable", "error", targets)
	}
	return unusable, nil
}

// handlers logs what holds records up, and returns an error if all handlers hang.
func (w *watcher) handlers(ctx context.Context) error {
	v := w.engine.inspect()
	if v.blocked != nil {
		w.log.state(ctx, slog.LevelWarn, "consume: a partition is not read, because too many of its records wait for another attempt",
			"topic", v.blocked.topic, "partition", v.blocked.partition)
	}
	if v.slow > 0 {
		w.log.state(ctx, slog.LevelWarn, "consume: handlers have not returned; if they hang while they wait for a pool, make it larger than Config.Concurrency",
			"handlers", v.slow, "topic", v.slowest.topic, "partition", v.slowest.partition, "offset", v.offset, "for", v.age.Round(time.Second))
	}
	if v.returns != w.returns {
		w.returns, w.lastReturn = v.returns, time.Now()
	}
	if silent := min(time.Since(w.lastReturn), v.age); silent > max(hangLimit, w.cfg.Timeout) {
		return fmt.Errorf("no handler has returned for %v", silent.Round(time.Second))
	}
	return nil
}

// inspection is what the watcher sees in the engine.
type inspection struct {
	returns uint64
	blocked *place // a partition that is full of records that have failed

	slow    int // handlers that have run for longer than the tolerance
	slowest place
	offset  int64
	age     time.Duration
}

// inspect compares each worker's record with that of the last inspection, so that workers need not read the clock.
func (e *engine) inspect() (v inspection) {
	e.mu.Lock()
	defer e.mu.Unlock()
	v.returns = e.returns
	for at, p := range e.partitions {
		if p.full && p.active.records == 0 && p.stalled == 0 && p.tier == 0 {
			v.blocked = &at
		}
	}
	for _, w := range e.workers {
		i := slices.IndexFunc(w.items, func(it *item) bool { return !it.done.Load() })
		if i < 0 {
			continue
		}
		if w.seen != w.items[i] {
			w.seen, w.seenSince = w.items[i], time.Now()
		}
		if age := time.Since(w.seenSince); age > tolerance {
			if v.slow++; age > v.age {
				v.slowest, v.offset, v.age = w.partition.place, w.seen.offset, age
			}
		}
	}
	return v
}

// outage returns how many keys wait for something unavailable, and the error if no handler has got further since.
func (e *engine) outage() (keys int, cause error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, p := range e.partitions {
		keys += p.stalled
	}
	if keys == 0 {
		return 0, nil
	}
	return keys, e.pause.cause
}

// ends notes where the partitions end. For the others it becomes unknown.
func (e *engine) ends(ends listed) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for at, p := range e.partitions {
		p.end = -1
		if end, ok := ends[at]; ok {
			p.end = end.Offset
		}
	}
}
