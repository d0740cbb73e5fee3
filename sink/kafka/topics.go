package kafka

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Topics tracks the IDs and acknowledged offsets of the topics that events are published to. The sinks of consecutive sessions share it.
type Topics struct {
	Found chan struct{} // signals that the brokers have lost acknowledged events; call Losses for details

	mu       sync.Mutex // guards the following fields, and each topic's acknowledged end offsets
	byName   map[string]*topic
	losses   []Loss
	suspects map[event.Position]bool
}

// topic holds the ID, timestamp limit and acknowledged offsets of one Kafka topic.
type topic struct {
	id string // Kafka's topic ID, which changes if the topic is recreated; "" with brokers before 2.8
	usage

	awaits atomic.Pointer[gathering] // not nil while the topic's records are held back

	// maxAge is how old a Kafka record's timestamp may be when it is produced to this topic. Only the publishing goroutine uses it.
	maxAge      time.Duration
	maxAgeUntil time.Time // when the cached maxAge expires
	limits      limits    // only the publishing goroutine uses it too
	limitsRead  time.Time
	window      *window // nil unless the topic refuses batches that the client may build
	trust       limitTrust

	// The following fields track how far the topic is acknowledged, to detect data loss on the brokers: see Loss.
	next []int64        // by partition: the offset after the last acknowledged event, 0 if there was none
	last event.Position // position of the last acknowledged event

	hasAcknowledged atomic.Bool // this process has got an acknowledgement from the topic with this ID

	former []string // see kafka.SavedEnds; sorted
}

// usage is what this process knows of the topic that it has last sent events to under a name. It outlasts a deletion.
type usage struct {
	used      bool
	usedID    string
	stored    bool // the stored ends have usedID, so each command notices a deletion and keeps the rows
	compacted bool
}

// NewTopics returns an empty Topics.
func NewTopics() *Topics { return &Topics{Found: make(chan struct{}, 1), byName: map[string]*topic{}} }

// Names returns the sorted names of all tracked topics, except those that only wait for their creation.
func (t *Topics) Names() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t.byName)), func(name string) bool {
		return !t.byName[name].used && len(t.byName[name].next) == 0
	})
}

// history returns how this process has used a topic, and whether any process is known to have sent events to it.
func (t *Topics) history(name string) (_ usage, hadEvents bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	found := t.byName[name]
	if found == nil {
		return usage{}, false
	}
	return found.usage, found.used || len(found.next) > 0
}

// noteLimits remembers whether a topic is compacted, unless its settings could not be read.
func (t *Topics) noteLimits(of *topic, l limits) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if described := l.maxBatch > 0 || l.compacted; described {
		of.compacted = l.compacted
	}
}

// track returns the state of a topic that may not exist yet.
func (t *Topics) track(name string) *topic {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byName[name] = cmp.Or(t.byName[name], &topic{})
	return t.byName[name]
}

// use marks a topic as used by this process and returns its state. If the topic's ID has changed, its events are lost.
func (t *Topics) use(name, id string) *topic {
	t.mu.Lock()
	defer t.mu.Unlock()
	found := cmp.Or(t.byName[name], &topic{})
	if found.id != id && found.id != "" && id != "" {
		t.replace(name, found, id)
	}
	t.byName[name] = found
	found.id = cmp.Or(id, found.id)
	if !found.used || found.usedID != id {
		found.usage = usage{used: true, usedID: id}
	}
	return found
}

const topicTimeout = 15 * time.Second

// DeadLetterTopic returns the settings for creating the dead-letter topic: one partition and unlimited retention.
func DeadLetterTopic(name string) kafkaclient.NewTopic {
	return kafkaclient.NewTopic{Name: name, Partitions: 1, Configs: []kafkaclient.TopicConfig{{"retention.ms=-1"}}}
}

// ensureTopic makes sure that an event's topic exists before the first record is produced to it. kgo's auto-creation is not used, because it would
// silently recreate a deleted topic. Without create, a missing topic is an error whatever Config.Create allows.
func (k *Sink) ensureTopic(ctx context.Context, ev *decode.Event, name string, create bool) (*topic, error) {
	if err := k.awaitClaim(ctx, name); err != nil {
		return nil, err
	}
	defer k.takeTurn()()
	ctx, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	found, read, err := k.findOrCreate(ctx, name, create)
	if errors.Is(err, kerr.InvalidTopicException) && !slices.Contains(k.cfg.Route.Reserved, name) { // for example, the name collides with a topic that differs only in "." versus "_"
		return nil, &route.PoisonError{EventRef: route.Ref(ev, name), Kind: route.Unroutable, Reason: err.Error()}
	}
	var l limits
	if err == nil {
		l, err = k.readLimits(ctx, name, found)
	}
	if err != nil {
		return nil, &sink.TopicError{PublishError: sink.PublishError{EventRef: route.Ref(ev, name), Err: err}}
	}
	t, err := k.use(ctx, name, kafkaclient.IDText(found.id))
	if err != nil {
		return nil, err
	}
	if found.created != nil && k.cfg.PartitionsFrom == nil && !slices.Contains(k.cfg.Route.Reserved, name) {
		k.model = model{NewTopic: *found.created, at: read, limits: l}
	}
	t.awaits.Store(nil) // an earlier sink may have gathered it in vain
	t.maxAgeUntil = time.Time{}
	k.remember(name, t, l, read)
	return t, nil
}

// use notes the ID of a topic, which must happen before its first record is produced.
func (k *Sink) use(ctx context.Context, name, id string) (*topic, error) {
	if id != "" && k.cfg.Using != nil {
		if err := k.cfg.Using(ctx, name, id); err != nil {
			return nil, err
		}
	}
	return k.cfg.Topics.use(name, id), nil
}

// remember makes t the topic of the next records with this name. read is when its limits were read.
func (k *Sink) remember(name string, t *topic, l limits, read time.Time) {
	k.limitBatches(name, t, l)
	k.topics[name] = t
	k.cfg.Topics.noteLimits(t, l)
	t.limits = l
	t.limitsRead = read
}

// findOrCreate returns what the brokers say of a topic, and when they said it. A topic that the sink knows already is looked up anew.
func (k *Sink) findOrCreate(ctx context.Context, name string, mayCreate bool) (topicFacts, time.Time, error) {
	if k.topics[name] == nil {
		if found := k.listed(ctx, name); found != nil {
			return *found, k.listing.at, nil
		}
	}
	wanted := kafkaclient.NewTopic{Name: name, Partitions: k.cfg.Create.Partitions}
	reserved := slices.Contains(k.cfg.Route.Reserved, name)
	if reserved { // the only reserved topic that the sink publishes to is the dead-letter topic
		wanted = DeadLetterTopic(name)
	}
	if k.cfg.PartitionsFrom != nil {
		wanted.PartitionsFrom = k.cfg.PartitionsFrom(name)
	}
	before, hadEvents := k.cfg.Topics.history(name)
	// With the default settings, a compacted topic would lose its last values to retention.
	replaceable := before.stored && !before.compacted && !reserved
	defaultsAreSafe := !before.used || replaceable
	create := k.cfg.Create
	create.Allowed = create.Allowed && mayCreate && defaultsAreSafe
	var created *kafkaclient.NewTopic
	create.Created = func(t kafkaclient.NewTopic) {
		created = new(t)
		t.WasDeleted = hadEvents && !reserved
		if k.cfg.Create.Created != nil {
			k.cfg.Create.Created(t)
		}
	}
	found, err := kafkaclient.EnsureTopic(ctx, k.client, wanted, create)
	if missing, ok := errors.AsType[*kafkaclient.MissingTopicError](err); ok {
		missing.Vanished = before.used
	}
	return topicFacts{id: found.TopicID, partitions: len(found.Partitions), created: created}, time.Now(), err
}

const (
	// youngest is the age up to which a commit time is used as the Kafka timestamp without checking the topic's retention. Retention is never that
	// short, so the brokers are asked for it only during a backlog.
	youngest = time.Minute
	// maxAgeKnownFor is how long a topic's retention and timestamp limits are cached.
	maxAgeKnownFor = time.Minute
	maxAgeTimeout  = 5 * time.Second
)

// timestamp returns the Kafka timestamp for an event: its own time or that of its commit, clamped at both ends. It is
// never after at, the current time, because brokers reject future timestamps. It is never older than maxAge, because
// Kafka rejects and deletes records by their timestamps.
func (k *Sink) timestamp(ctx context.Context, r *record, committed, at time.Time) time.Time {
	now := at.UnixMilli() // Kafka has milliseconds, and Time.Sub is several times as slow
	age := now - committed.UnixMilli()
	switch {
	case committed.IsZero() || age < 0:
		return at
	case age <= youngest.Milliseconds():
		return committed
	case !at.Before(r.topic.maxAgeUntil):
		r.topic.maxAge, r.topic.maxAgeUntil = k.maxAge(ctx, r.Topic), at.Add(maxAgeKnownFor)
	}
	return time.UnixMilli(now - min(age, r.topic.maxAge.Milliseconds(), now)) // Kafka has no time before 1970
}

// ageSettings returns the settings of a topic that limit the age of a record.
func ageSettings() []string {
	return []string{"retention.ms", "message.timestamp.before.max.ms", "message.timestamp.difference.max.ms"}
}

// maxAge returns how old a record's timestamp may be: half of the topic's shortest retention or timestamp limit. If the lookup fails, for example
// without the DESCRIBE_CONFIGS permission, it returns a safe minimum.
func (k *Sink) maxAge(ctx context.Context, topic string) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, maxAgeTimeout)
	defer cancel()
	configs, err := k.topicConfigs(ctx, topic)
	if err != nil {
		return youngest
	}
	age := time.Duration(math.MaxInt64)
	for _, key := range ageSettings() {
		if key == "retention.ms" && configs["cleanup.policy"] == "compact" {
			continue // such a topic reports a retention, but deletes nothing by age
		}
		ms, err := strconv.ParseInt(configs[key], 10, 64)
		if err == nil && ms >= 0 && ms < math.MaxInt64/int64(time.Millisecond) { // a missing, negative or huge value means no limit
			age = min(age, time.Duration(ms)*time.Millisecond/2)
		}
	}
	return age
}

// WeakTopics returns the topics whose settings risk losing acknowledged records, each with the reasons. It fails if fewer than three brokers are
// available, because safe settings need three.
func (k *Sink) WeakTopics(ctx context.Context, names []string) (weak []string, err error) {
	admin := kadm.NewClient(k.client)
	found, err := admin.Metadata(ctx, names...)
	if err != nil {
		return nil, fmt.Errorf("look up topics: %w", err)
	}
	if n := len(found.Brokers); n < 3 {
		return nil, fmt.Errorf("there are %d brokers, want 3", n)
	}
	configs, err := admin.DescribeTopicConfigs(ctx, names...)
	if err != nil {
		return nil, fmt.Errorf("look up the configuration of topics: %w", err)
	}
	for _, name := range names {
		topic := found.Topics[name]
		if topic.Err != nil || len(topic.Partitions) == 0 {
			continue
		}
		var reasons []string
		config, _ := configs.On(name, nil) // empty if we lack permission to read the topic's configuration
		for _, weakness := range kafkaclient.Weaknesses(topic.Partitions.NumReplicas(), kafkaclient.ConfigValues(config)) {
			reasons = append(reasons, weakness.String())
		}
		if len(reasons) > 0 {
			weak = append(weak, name+": "+strings.Join(reasons, ", "))
		}
	}
	return weak, nil
}

// acknowledged stores the offset of an acknowledged Kafka record. Calls come in partition order, so a reused offset means the brokers lost data.
func (t *Topics) acknowledged(r *record) {
	if r.Offset < 0 { // the broker did not report an offset
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	ends := r.topic
	if missing := int(r.Partition) + 1 - len(ends.next); missing > 0 {
		ends.next = append(ends.next, make([]int64, missing)...)
	}
	if next := ends.next[r.Partition]; r.Offset < next {
		t.lose(Loss{Topic: r.Topic, Partition: r.Partition, From: r.Offset, To: next}, ends)
	}
	ends.next[r.Partition] = r.Offset + 1
	ends.last = r.position
	if !ends.hasAcknowledged.Load() {
		ends.hasAcknowledged.Store(true)
	}
}

// lose records a range of lost offsets, rewinds the partition's expected end, and signals t.Found. The caller must hold t.mu.
func (t *Topics) lose(l Loss, ends *topic) {
	l.Last = ends.last
	t.losses = append(t.losses, l)
	ends.next[l.Partition] = l.From
	select {
	case t.Found <- struct{}{}:
	default:
	}
}

// replace records that a topic has another ID now, or none, and so has lost all acknowledged offsets. The caller must hold t.mu.
func (t *Topics) replace(name string, ends *topic, id string) {
	if ends.id != "" && ends.saved().HasEvents() {
		ends.remember(ends.id)
	}
	for partition, next := range ends.next {
		if next > 0 {
			t.lose(Loss{Topic: name, Partition: int32(partition), To: next, DeletedID: ends.id}, ends)
		}
	}
	ends.id = id
	ends.hasAcknowledged.Store(false)
}

// Losses returns the ranges of acknowledged offsets that were found to be lost since the last call.
func (t *Topics) Losses() []Loss {
	t.mu.Lock()
	defer t.mu.Unlock()
	losses := t.losses
	t.losses = nil
	return losses
}

// Ends returns the acknowledged end offsets of each topic's partitions, encoded as JSON for RestoreEnds.
func (t *Topics) Ends() map[string][]byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	values := map[string][]byte{}
	for name, ends := range t.byName {
		if len(ends.next) > 0 {
			values[name], _ = json.Marshal(ends.saved()) // cannot fail for this type
		}
	}
	return values
}

// RestoreEnds loads a topic's acknowledged end offsets from a value that Ends returned, possibly in another process. It ignores a value that is
// malformed, or not newer than the offsets in memory. The value must come from durable storage: a sink may create a
// deleted topic again if the value has its ID.
func (t *Topics) RestoreEnds(name string, value []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var saved kafkaclient.SavedEnds
	if json.Unmarshal(value, &saved) != nil {
		return
	}
	last, _ := event.ParsePosition(saved.Last) // zero if the event was read from the outbox table instead of the WAL
	known := t.byName[name]
	if known == nil || known.isBefore(&saved, last) {
		known = cmp.Or(known, &topic{})
		t.byName[name] = &topic{id: saved.ID, usage: known.usage, next: saved.Next, last: last, former: known.former}
	}
	known = t.byName[name]
	known.remember(saved.Former...)
	isPresent := saved.ID != "" && saved.ID == known.usedID && saved.HasEvents()
	known.stored = isPresent || slices.Contains(saved.Former, known.usedID)
}

// ends returns a copy of the acknowledged end offsets of all topics that have any.
func (t *Topics) ends() map[string]topicEnds {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[string]topicEnds{}
	for name, ends := range t.byName {
		if ends.saved().HasEvents() {
			all[name] = topicEnds{id: ends.id, next: slices.Clone(ends.next)}
		}
	}
	return all
}

// replaced records that the topic with the ID was is deleted, unless that is known by now.
func (t *Topics) replaced(name, was, id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if ends := t.byName[name]; ends != nil && ends.id == was {
		t.replace(name, ends, id)
	}
}

// lost records the given ranges of lost offsets. It skips a partition whose acknowledged end has moved since the check, as that result is stale.
func (t *Topics) lost(losses []Loss) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range losses {
		if ends := t.byName[l.Topic]; ends != nil && int(l.Partition) < len(ends.next) && ends.next[l.Partition] == l.To {
			t.lose(l, ends)
		}
	}
}

func (t *Topics) suspect(at event.Position) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.suspects == nil {
		t.suspects = map[event.Position]bool{}
	}
	t.suspects[at] = true
}

// TakeSuspects returns and forgets the events that have failed because the brokers rejected a batch, although Config.Screen is set.
func (t *Topics) TakeSuspects() (suspects map[event.Position]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	suspects, t.suspects = t.suspects, nil
	return suspects
}

// remember adds to the former IDs of the topic.
func (t *topic) remember(ids ...string) {
	t.former = slices.Compact(slices.Sorted(slices.Values(slices.Concat(t.former, ids))))
}

func (t *topic) saved() *kafkaclient.SavedEnds {
	return &kafkaclient.SavedEnds{ID: t.id, Next: t.next, Last: t.last.String(), Former: t.former}
}

// isBefore reports whether saved, whose last event is at last, is newer than t.
func (t *topic) isBefore(saved *kafkaclient.SavedEnds, last event.Position) bool {
	if saved.ID != t.id {
		return slices.Contains(saved.Former, t.id) || saved.HasEvents() && !slices.Contains(t.former, saved.ID)
	}
	return cmp.Or(cmp.Compare(last.Timeline, t.last.Timeline), cmp.Compare(last.CommitLSN, t.last.CommitLSN)) > 0
}
