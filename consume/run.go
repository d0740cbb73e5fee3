package consume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

// Run handles records until ctx ends or an error needs a person. Then it waits for running handlers, commits, and leaves the group. It returns
// nil if ctx has ended and the last commit has succeeded. Call it once.
func (c *Consumer) Run(ctx context.Context) error {
	work := context.WithoutCancel(ctx) // handlers keep its values, and may finish after its end
	defer c.log.Flush(work, 0)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var refused atomic.Pointer[error]
	c.health.end = func(err error) {
		refused.CompareAndSwap(nil, &err)
		cancel()
	}
	client, kill, err := c.connect(work, nil)
	if err != nil {
		return fmt.Errorf("consume: %w", err)
	}
	c.client, c.send = client, client.Produce
	var background sync.WaitGroup
	if c.cfg.DeadLetters != "" {
		c.letterTopic = newLetterTopic(client, c.cfg.DeadLetters)
		background.Go(func() { c.letterTopic.prepareEarly(ctx, c.log) })
	}
	background.Go(func() { c.keep(ctx) })
	background.Go(func() { c.watch(ctx) })
	err = c.poll(ctx)
	if refused.Load() != nil {
		err = *refused.Load()
	}
	cancel()
	background.Wait()
	err = errors.Join(err, c.release(work, client, c.assigned.places(), subscribe.ErrDraining, c.cfg.DrainTimeout))
	client.AllowRebalance()
	// Close waits until the group is left. If brokers do not answer, only the end of the client's own context stops that.
	leave, stop := context.WithTimeout(work, 3*time.Second)
	defer stop()
	if left := client.LeaveGroupContext(leave); left != nil && err == nil {
		c.cfg.Log.Warn("consume: could not leave the group, so its partitions move only after the session timeout", "error", left)
	}
	kill()
	client.Close()
	return err
}

// connect returns the client, and a function that ends its context. Only a client can tell whether the user's options have a
// kgo.AdjustFetchOffsetsFn. If so, a second client takes its place, which calls both that function and ours.
func (c *Consumer) connect(work context.Context, users adjuster) (*kgo.Client, context.CancelFunc, error) {
	alive, kill := context.WithCancel(work)
	s := &starter{Consumer: c, work: work, users: users}
	ours := s.adjust
	opts := append(c.defaults(work), kgo.OnOffsetsFetched(s.fetched), kgo.AdjustFetchOffsetsFn(ours))
	opts = append(append(opts, c.opts...), kgo.WithContext(alive))
	if users != nil {
		opts = append(opts, kgo.AdjustFetchOffsetsFn(ours))
	}
	client, err := kgo.NewClient(withDialer(alive, opts)...)
	if err != nil {
		kill()
		return nil, nil, err
	}
	set, _ := client.OptValue(kgo.AdjustFetchOffsetsFn).(adjuster)
	if users != nil || reflect.ValueOf(set).Pointer() == reflect.ValueOf(ours).Pointer() {
		return client, kill, nil
	}
	kill()
	client.Close()
	if set == nil {
		set = func(_ context.Context, all offsets) (offsets, error) { return all, nil }
	}
	return c.connect(work, set)
}

func (c *Consumer) defaults(work context.Context) []kgo.Opt {
	return []kgo.Opt{
		kgo.ConsumerGroup(c.cfg.Group),
		kgo.ConsumeTopics(slices.AppendSeq(slices.Clone(c.cfg.Topics), maps.Keys(c.tiers))...),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(),                 // see assignment.accept
		kgo.KeepRetryableFetchErrors(),           // to notice a topic that was created again
		kgo.FetchMaxWait(500 * time.Millisecond), // a partition that is resumed waits for the fetch of the others
		kgo.ProducerBatchMaxBytes(64 << 20),      // so that the topic decides whether a forwarded record is too large
		kgo.RebalanceTimeout(c.cfg.DrainTimeout + 30*time.Second),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		kgo.WithHooks(&c.health),
		kgo.OnPartitionsRevoked(func(_ context.Context, client *kgo.Client, revoked map[string][]int32) {
			if err := c.release(work, client, places(revoked), subscribe.ErrRevoked, c.cfg.DrainTimeout); err != nil {
				c.cfg.Log.Warn("consume: partitions were revoked, and some of their records will be handled again", "error", err)
			}
		}),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
			// Another member may have them already, so nothing can be committed.
			all := places(lost)
			c.assigned.stop(all, subscribe.ErrRevoked, 0)
			c.committed.Lock()
			defer c.committed.Unlock()
			c.announce(subscribe.Lost, c.assigned.forget(all)...)
		}),
	}
}

func places(partitions map[string][]int32) (all []place) {
	for topic, numbers := range partitions {
		for _, number := range numbers {
			all = append(all, place{topic, number})
		}
	}
	return all
}

// slice is how many records the engine gets at a time. It keeps workers out meanwhile.
const slice = 2000

// poll gives records to the engine. It never waits for handlers, because it blocks rebalances from a poll until AllowRebalance.
func (c *Consumer) poll(ctx context.Context) error {
	for {
		most := slice
		if c.engine.IsSerial() { // the client fetches again only when it has given all away, so workers would run dry meanwhile
			most = 100 * slice
		}
		fetches := c.client.PollRecords(ctx, most)
		err := c.errors.check(ctx, fetches)
		if err == nil && ctx.Err() == nil {
			fetches.EachPartition(func(p kgo.FetchTopicPartition) {
				for records := range slices.Chunk(p.Records, slice) {
					c.assigned.receive(place{p.Topic, p.Partition}, records)
					if most > slice {
						runtime.Gosched() // the worker takes them while they are in the CPU's cache
					}
				}
			})
		}
		c.client.AllowRebalance()
		if err != nil || ctx.Err() != nil {
			return err
		}
		if fetches.Empty() && len(fetches.Errors()) > 0 { // the client returns errors as fast as we ask
			engine.Wait(ctx, 100*time.Millisecond)
		}
		c.breathe(ctx)
		c.adjust(true)
	}
}

// breathe gives quick handlers a moment to make room. A pause is expensive, because the client throws away what it has fetched already.
func (c *Consumer) breathe(ctx context.Context) {
	for limit := time.After(100 * time.Millisecond); ; {
		if pause, _ := c.difference(); len(pause) == 0 {
			return
		}
		select {
		case <-c.assigned.breath:
		case <-limit:
			return
		case <-ctx.Done():
			return
		}
	}
}

// adjust resumes the partitions that have room. Only after breathe does it pause those that are full.
func (c *Consumer) adjust(breathed bool) {
	c.pausing.Lock()
	defer c.pausing.Unlock()
	pause, resume := c.difference()
	if breathed && len(pause) > 0 {
		c.client.PauseFetchPartitions(pause)
	}
	if len(resume) > 0 {
		c.client.ResumeFetchPartitions(resume)
	}
}

// difference returns what adjust has to do. It asks the client what is paused, because a note of our own could be wrong after a rebalance.
func (c *Consumer) difference() (pause, resume map[string][]int32) {
	pause, resume = map[string][]int32{}, map[string][]int32{}
	full := c.assigned.full()
	for _, at := range places(c.client.PauseFetchPartitions(nil)) {
		if full[at] {
			delete(full, at)
		} else {
			resume[at.topic] = append(resume[at.topic], at.partition)
		}
	}
	for at := range full {
		pause[at.topic] = append(pause[at.topic], at.partition)
	}
	return pause, resume
}

// keep commits at intervals, and resumes partitions that have room again.
func (c *Consumer) keep(ctx context.Context) {
	tick := time.NewTicker(c.cfg.CommitInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.assigned.room:
			c.adjust(false)
		case <-c.assigned.saved:
			tick.Reset(c.engine.CommitInterval())
		case <-tick.C:
			tick.Reset(c.engine.CommitInterval())
			c.adjust(false) // a rebalance in the middle of the last one may have left a partition paused
			c.committed.Lock()
			err := c.commit(ctx, c.client, c.assigned.places())
			c.committed.Unlock()
			if err != nil && ctx.Err() == nil {
				c.log.Event(ctx, slog.LevelWarn, "consume: a commit failed, the next one will have it too", "error", err)
			}
		}
	}
}

// release waits for running handlers, commits what is finished, and ends the assignments.
func (c *Consumer) release(work context.Context, client *kgo.Client, all []place, cause error, patience time.Duration) error {
	if len(all) == 0 {
		return nil
	}
	running := c.assigned.stop(all, cause, patience)
	c.committed.Lock()
	defer c.committed.Unlock()
	err := c.commit(work, client, all)
	c.announce(subscribe.Revoked, c.assigned.forget(all)...)
	if err != nil {
		err = fmt.Errorf("consume: the last commit failed, so finished records will be handled again: %w", err)
	}
	if running > 0 {
		err = errors.Join(err, fmt.Errorf("consume: %d handlers have not returned in time, so their records will be handled again", running))
	}
	return err
}

// commit needs the lock committed. If the brokers' offset.metadata.max.bytes is lower than Kafka's default, it shortens the metadata until
// they take it: there may be no next commit.
func (c *Consumer) commit(ctx context.Context, client *kgo.Client, all []place) error {
	for {
		err := c.store(ctx, client, c.assigned.commits(all, c.limit))
		if !errors.Is(err, kerr.OffsetMetadataTooLarge) || c.limit == 0 {
			return err
		}
		c.limit /= 2
	}
}

// store needs the lock committed.
func (c *Consumer) store(ctx context.Context, client *kgo.Client, commits map[place]mark) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if len(commits) == 0 {
		return nil
	}
	offsets := map[string]map[int32]kgo.EpochOffset{}
	for at, m := range commits {
		if offsets[at.topic] == nil {
			offsets[at.topic] = map[int32]kgo.EpochOffset{}
		}
		offsets[at.topic][at.partition] = kgo.EpochOffset{Epoch: -1, Offset: m.offset}
	}
	ctx = kgo.PreCommitFnContext(ctx, func(request *kmsg.OffsetCommitRequest) error {
		for _, topic := range request.Topics {
			for i := range topic.Partitions {
				metadata := commits[place{topic.Topic, topic.Partitions[i].Partition}].metadata
				topic.Partitions[i].Metadata = &metadata
			}
		}
		return nil
	})
	var failed error
	client.CommitOffsetsSync(ctx, offsets, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
		if err != nil {
			failed = err
			return
		}
		for _, topic := range response.Topics {
			for _, p := range topic.Partitions {
				at := place{topic.Topic, p.Partition}
				err := kerr.ErrorForCode(p.ErrorCode)
				if err == nil {
					c.assigned.committed(at, commits[at])
					continue
				}
				failed = fmt.Errorf("topic %s, partition %d: %w", at.topic, at.partition, err)
			}
		}
	})
	return failed
}
