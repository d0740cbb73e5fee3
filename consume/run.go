package consume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Run handles records until ctx ends or an error needs a person. Then it waits for running handlers, commits, and leaves the group. It returns
// nil if ctx has ended and the last commit has succeeded. Call it once.
func (c *Consumer) Run(ctx context.Context) error {
	work := context.WithoutCancel(ctx) // handlers keep its values, and may finish after its end
	alive, kill := context.WithCancel(work)
	defer kill()
	client, err := kgo.NewClient(append(append(c.defaults(work), c.opts...), kgo.WithContext(alive))...)
	if err != nil {
		return fmt.Errorf("consume: %w", err)
	}
	c.client = client
	ctx, cancel := context.WithCancel(ctx)
	kept := make(chan struct{})
	go func() {
		defer close(kept)
		c.keep(ctx)
	}()
	err = c.poll(ctx)
	cancel()
	<-kept
	err = errors.Join(err, c.release(work, client, c.engine.places(), ErrDraining, c.cfg.DrainTimeout))
	client.AllowRebalance()
	// Close waits until the group is left. If brokers do not answer, only the end of the client's own context stops that.
	leave, cancel := context.WithTimeout(work, 3*time.Second)
	defer cancel()
	if left := client.LeaveGroupContext(leave); left != nil && err == nil {
		c.cfg.Log.Warn("consume: could not leave the group, so its partitions move only after the session timeout", "error", left)
	}
	kill()
	client.Close()
	return err
}

func (c *Consumer) defaults(work context.Context) []kgo.Opt {
	return []kgo.Opt{
		kgo.ConsumerGroup(c.cfg.Group),
		kgo.ConsumeTopics(slices.AppendSeq(slices.Clone(c.cfg.Topics), maps.Keys(c.tiers))...),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(),                 // see partition.receive
		kgo.KeepRetryableFetchErrors(),           // to notice a topic that was created again
		kgo.FetchMaxWait(500 * time.Millisecond), // a partition that is resumed waits for the fetch of the others
		kgo.ProducerBatchMaxBytes(64 << 20),      // so that the topic decides whether a forwarded record is too large
		kgo.RebalanceTimeout(c.cfg.DrainTimeout + 30*time.Second),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		kgo.OnOffsetsFetched(func(_ context.Context, _ *kgo.Client, response *kmsg.OffsetFetchResponse) error {
			c.assign(work, response)
			return nil
		}),
		kgo.OnPartitionsRevoked(func(_ context.Context, client *kgo.Client, revoked map[string][]int32) {
			if err := c.release(work, client, places(revoked), ErrRevoked, c.cfg.DrainTimeout); err != nil {
				c.cfg.Log.Warn("consume: partitions were revoked, and some of their records will be handled again", "error", err)
			}
		}),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
			// Another member may have them already, so nothing can be committed.
			all := places(lost)
			c.engine.stop(all, ErrRevoked, 0)
			c.committed.Lock()
			defer c.committed.Unlock()
			c.engine.forget(all)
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

// assign begins with partitions whose committed offsets have been read, before any of their records arrives.
func (c *Consumer) assign(work context.Context, response *kmsg.OffsetFetchResponse) {
	for _, topic := range response.Topics {
		for _, p := range topic.Partitions {
			metadata := ""
			if p.Metadata != nil {
				metadata = *p.Metadata
			}
			c.engine.assign(work, place{topic.Topic, p.Partition}, decodeProgress(p.Offset, metadata))
		}
	}
}

// slice is how many records the engine gets at a time. It keeps workers out meanwhile.
const slice = 2000

// poll gives records to the engine. It never waits for handlers, because it blocks rebalances from a poll until AllowRebalance.
func (c *Consumer) poll(ctx context.Context) error {
	for {
		fetches := c.client.PollRecords(ctx, slice)
		err := c.errors.check(ctx, fetches)
		if err == nil && ctx.Err() == nil {
			fetches.EachPartition(func(p kgo.FetchTopicPartition) {
				if len(p.Records) > 0 {
					c.engine.receive(place{p.Topic, p.Partition}, p.Records)
				}
			})
		}
		c.client.AllowRebalance()
		if err != nil || ctx.Err() != nil {
			return err
		}
		if fetches.Empty() && len(fetches.Errors()) > 0 { // the client returns errors as fast as we ask
			wait(ctx, 100*time.Millisecond)
		}
		c.breathe(ctx)
		c.adjust()
	}
}

// breathe gives quick handlers a moment to make room. A pause is expensive, because the client throws away what it has fetched already.
func (c *Consumer) breathe(ctx context.Context) {
	for range 100 {
		if pause, _ := c.difference(); len(pause) == 0 {
			return
		}
		wait(ctx, time.Millisecond)
	}
}

func wait(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// adjust pauses the partitions that are full, and no others.
func (c *Consumer) adjust() {
	c.pausing.Lock()
	defer c.pausing.Unlock()
	pause, resume := c.difference()
	if len(pause) > 0 {
		c.client.PauseFetchPartitions(pause)
	}
	if len(resume) > 0 {
		c.client.ResumeFetchPartitions(resume)
	}
}

// difference returns what adjust has to do. It asks the client what is paused, because a note of our own could be wrong after a rebalance.
func (c *Consumer) difference() (pause, resume map[string][]int32) {
	pause, resume = map[string][]int32{}, map[string][]int32{}
	full := c.engine.full()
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
		case <-c.engine.room:
			c.adjust()
		case <-tick.C:
			c.adjust() // a rebalance in the middle of the last one may have left a partition paused
			c.committed.Lock()
			err := c.commit(ctx, c.client, c.engine.places())
			c.committed.Unlock()
			if err != nil && ctx.Err() == nil {
				c.cfg.Log.Warn("consume: a commit failed, the next one will have it too", "error", err)
			}
		}
	}
}

// release waits for running handlers, commits what is finished, and ends the assignments.
func (c *Consumer) release(work context.Context, client *kgo.Client, all []place, cause error, patience time.Duration) error {
	if len(all) == 0 {
		return nil
	}
	running := c.engine.stop(all, cause, patience)
	c.committed.Lock()
	defer c.committed.Unlock()
	err := c.commit(work, client, all)
	c.engine.forget(all)
	if err != nil {
		err = fmt.Errorf("consume: the last commit failed, so finished records will be handled again: %w", err)
	}
	if running > 0 {
		err = errors.Join(err, fmt.Errorf("consume: %d handlers have not returned in time, so their records will be handled again", running))
	}
	return err
}

// commit needs the lock committed.
func (c *Consumer) commit(ctx context.Context, client *kgo.Client, all []place) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	commits := c.engine.commits(all, c.limit)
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
					c.engine.committed(at, commits[at])
					continue
				}
				if errors.Is(err, kerr.OffsetMetadataTooLarge) {
					c.limit /= 2 // the brokers' offset.metadata.max.bytes is lower than Kafka's default
				}
				failed = fmt.Errorf("topic %s, partition %d: %w", at.topic, at.partition, err)
			}
		}
	})
	return failed
}
