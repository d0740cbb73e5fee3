package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Kafka's controller waits 25 ms before it stores a change, however many topics that has. So with Creation.Together, a sink that has just created a
// topic gathers the next missing ones, holds their records back, and creates them with one request. Publish still returns the error of a topic for
// its first event, because it asks the brokers whether they would create it. They answer that at once.

const (
	// modelFor is how long new topics are assumed to get the same settings from the brokers.
	modelFor = 5 * time.Second
	// gatherFor is the longest time for which topics are gathered, if the caller does not flush.
	gatherFor = 250 * time.Millisecond
	// maxGatheredPartitions is far below the 10,000 that Kafka allows in one request.
	maxGatheredPartitions = 1000
	// heldShare limits the records that are held back to this fraction of the client's buffer.
	heldShare = 8
)

// errNotCreated fails the records of gathered topics. The next sink creates its first missing topic alone, and so reports the cause with its event.
var errNotCreated = errors.New("it has waited for the creation of several topics")

// model is the topic that the sink has last created alone. It tells the limits of a gathered topic, which does not exist yet. Only the
// publishing goroutine uses it.
type model struct {
	kafkaclient.NewTopic
	at     time.Time
	limits limits
	maxAge time.Duration // 0 until it is needed
}

// gathering is the missing topics of one request, with their records. Sink.turn guards it.
type gathering struct {
	like    kafkaclient.NewTopic
	names   []string
	topics  []*topic
	claimed map[string]bool // by kafka.CollisionKey; only the publishing goroutine uses it
	records []*record
	bytes   int
	err     error // why the records have failed

	due    chan struct{} // see hurry
	done   chan struct{} // closed when all records are produced or have failed
	cancel func()
}

// firstUse returns the topic of r, which the sink does not know yet. That topic exists, or is gathered.
func (k *Sink) firstUse(ctx context.Context, ev *decode.Event, r *kgo.Record) (*topic, error) {
	mayGather := k.cfg.Create.Together && time.Since(k.model.at) < modelFor && k.model.limits.rejects(r) == ""
	_, hadEvents := k.cfg.Topics.history(r.Topic) // a deleted topic is judged and reported alone
	if mayGather && !hadEvents {
		t, err := k.ensureTopic(ctx, ev, r.Topic, false)
		missing, isMissing := errors.AsType[*kafkaclient.MissingTopicError](err)
		if !isMissing {
			return t, err
		}
		if missing.Topic.Replicas == k.model.Replicas && k.wouldCreate(ctx, r.Topic) {
			return k.gather(ctx, r.Topic), nil
		}
	}
	return k.ensureTopic(ctx, ev, r.Topic, true)
}

// wouldCreate reports whether the brokers accept a topic like the model.
func (k *Sink) wouldCreate(ctx context.Context, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return kafkaclient.ValidateLike(ctx, k.client, k.model.NewTopic, name) == nil
}

// gather adds a topic to the current gathering, or begins one.
func (k *Sink) gather(ctx context.Context, name string) *topic {
	if k.model.maxAge == 0 {
		k.model.maxAge = k.maxAge(ctx, k.model.Name)
	}
	t := k.cfg.Topics.track(name)
	t.maxAge = k.model.maxAge
	t.maxAgeUntil = k.model.at.Add(maxAgeKnownFor)
	k.remember(name, t, k.model.limits, time.Time{}) // a record is rejected only after its own topic is read

	defer k.takeTurn()()
	g := k.gathering.Load()
	if g == nil {
		g = &gathering{like: k.model.NewTopic, claimed: map[string]bool{}, due: make(chan struct{}, 1), done: make(chan struct{})}
		ctx, g.cancel = context.WithCancel(ctx) // only Close cancels it, because the client would fail the records
		k.gathering.Store(g)
		go k.createWhenDue(ctx, g)
	}
	g.names = append(g.names, name)
	g.topics = append(g.topics, t)
	g.claimed[kafkaclient.CollisionKey(name)] = true
	t.awaits.Store(g)
	return t
}

// takeTurn waits until no other goroutine looks up or creates topics, or holds a record back.
func (k *Sink) takeTurn() (end func()) {
	k.turn <- struct{}{}
	return func() { <-k.turn }
}

// hold takes a record of a gathered topic. It returns false if that topic exists by now, and the client has its earlier records.
func (k *Sink) hold(ctx context.Context, r *record) bool {
	endTurn := k.takeTurn()
	g := r.topic.awaits.Load()
	if g == nil {
		endTurn()
		return false
	}
	if g.err != nil {
		endTurn()
		k.abandon(ctx, []*record{r}, g.err)
		return true
	}
	r.Context = ctx
	g.records = append(g.records, r)
	g.bytes += len(r.bytes)
	enoughRecords := len(g.records) >= k.cfg.MaxBufferedRecords/heldShare || g.bytes >= k.cfg.MaxBuffered/heldShare
	enoughTopics := len(g.names)*int(max(g.like.Partitions, 1)) >= maxGatheredPartitions
	endTurn()
	if enoughRecords || enoughTopics {
		_ = g.await(ctx) // if ctx has ended, the client fails the records
	}
	return true
}

// hurry ends the wait for more topics.
func (g *gathering) hurry() {
	select {
	case g.due <- struct{}{}:
	default:
	}
}

// await has the topics created now, and waits until the client has their records.
func (g *gathering) await(ctx context.Context) error {
	g.hurry()
	select {
	case <-g.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for new topics: %w", context.Cause(ctx))
	}
}

// awaitClaim waits for a gathered topic that has this name, or collides with it. The brokers do not know that topic yet, and they do not compare
// the names within a request: they would create both.
func (k *Sink) awaitClaim(ctx context.Context, name string) error {
	g := k.gathering.Load()
	if g == nil || !g.claimed[kafkaclient.CollisionKey(name)] {
		return nil
	}
	if err := g.await(ctx); err != nil {
		return err
	}
	return k.Failed()
}

// createWhenDue creates the topics of g, and then produces its records in their order.
func (k *Sink) createWhenDue(ctx context.Context, g *gathering) {
	select {
	case <-g.due:
	case <-time.After(gatherFor):
	case <-ctx.Done():
	}
	defer close(g.done)
	defer k.takeTurn()()
	defer k.gathering.Store(nil)

	records := g.records
	g.records = nil
	g.err = k.createGathered(ctx, g)
	for g.err == nil && len(records) > 0 {
		k.send(ctx, records[0])
		records = records[1:]
		g.err = k.Failed()
	}
	if g.err != nil {
		k.abandon(ctx, records, g.err)
		return
	}
	for _, t := range g.topics {
		t.awaits.Store(nil)
	}
}

// createGathered creates the topics of g, and notes their IDs.
func (k *Sink) createGathered(ctx context.Context, g *gathering) error {
	if err := errors.Join(k.Failed(), context.Cause(ctx)); err != nil {
		return err
	}
	creating, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	ids, err := kafkaclient.CreateLike(creating, k.client, g.like, g.names, k.cfg.Create)
	if err != nil {
		return err
	}
	for _, name := range g.names {
		noting, cancel := context.WithTimeout(ctx, topicTimeout)
		_, err := k.use(noting, name, ids[name])
		cancel()
		if err != nil {
			return err
		}
	}
	return k.Failed()
}

// abandon fails records that the client never got.
func (k *Sink) abandon(ctx context.Context, records []*record, cause error) {
	err := fmt.Errorf("%w: %s", errNotCreated, cause.Error()) // not wrapped, because the cause may belong to another event
	k.afterCallbacks(ctx, func() {
		for _, r := range records {
			k.finish(r, err)
		}
	})
}
