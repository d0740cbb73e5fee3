package kafka

import (
	"cmp"
	"context"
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
	k.limitBatches(name, t, l.maxBatch)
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
