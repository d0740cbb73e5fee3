// Package kafkaclient provides helpers shared by walferry's Kafka clients: connecting, and looking up, describing, creating and reading topics.
package kafkaclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/lib/quote"
)

// NewClient returns a Kafka client that aborts all its work when ctx ends. A request's own context is not enough: it does not interrupt a handshake.
// The client discovers a partition's new leader within 0.5 s instead of the default 5 s.
func NewClient(ctx context.Context, opts ...kgo.Opt) (*kgo.Client, error) {
	client, err := kgo.NewClient(append(opts, kgo.WithContext(ctx), kgo.MetadataMinAge(500*time.Millisecond))...)
	if err != nil {
		return nil, fmt.Errorf("configure the Kafka client: %w", err)
	}
	return client, nil
}

// Greet sends the smallest request that needs a login. A client learns the addresses of the brokers from it.
func Greet(ctx context.Context, to kmsg.Requestor) error {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{} // nil would ask for all
	_, err := to.Request(ctx, request)
	return err
}

// WithCause adds context.Cause(ctx) to err if ctx has ended. On its own, the Kafka client reports only that it is closed.
func WithCause(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil || errors.Is(err, context.Cause(ctx)) {
		return err
	}
	return fmt.Errorf("%w (%w)", err, context.Cause(ctx))
}

// Retry calls f repeatedly while it returns a retriable Kafka error, until ctx ends.
func Retry(ctx context.Context, f func() error) error {
	for pause := 2 * time.Millisecond; ; pause = min(2*pause, 50*time.Millisecond) {
		err := f()
		if !kerr.IsRetriable(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return WithCause(ctx, err)
		case <-time.After(pause):
		}
	}
}

// Header returns the value of the first header of r that has the given key.
func Header(r *kgo.Record, key string) (value []byte, ok bool) {
	for _, h := range r.Headers {
		if h.Key == key {
			return h.Value, true
		}
	}
	return nil, false
}

// MissingTopicError reports a topic that does not exist and that walferry is not allowed to create.
type MissingTopicError struct {
	Topic    NewTopic
	Vanished bool // the topic was deleted after events had been published to it
}

func (e *MissingTopicError) Error() string {
	if e.Vanished {
		return fmt.Sprintf("topic %q has vanished after events went to it", e.Topic.Name)
	}
	return fmt.Sprintf("topic %q does not exist and kafka.topics.create is false", e.Topic.Name)
}

// Creation says how missing topics are created.
type Creation struct {
	Allowed    bool
	Partitions int32           // partition count of new event topics; 0 means the brokers' default
	Replicas   int16           // replication factor of new topics; 0 means the number of brokers, at most 3
	DryRun     bool            // only ask the brokers whether they would create the topic
	Created    func(NewTopic)  // if not nil, it is called with each topic that was created
	Recent     *RecentReplicas // may be nil
	// Together lets a sink create several topics with one request. Another goroutine then calls Created and the sink's Using, serially. If that
	// request fails, only the next sink tells why, so the caller must be one that retries.
	Together bool
}

// NewTopic is a topic to create.
type NewTopic struct {
	Name       string
	Partitions int32 // 0: the brokers' default
	// PartitionsFrom names another topic. If that topic exists, the new topic gets the same number of partitions.
	PartitionsFrom string
	Replicas       int16 // the replication factor, filled in by EnsureTopic
	// Configs are alternative topic configurations, tried in order until the brokers accept one. The last has only the essential settings.
	Configs []TopicConfig
	// Refused are the settings that the brokers do not take, filled in by EnsureTopic if it fails. Command leaves them out.
	Refused TopicConfig
	// WasDeleted tells Creation.Created that an earlier topic with this name had events.
	WasDeleted bool
}

// TopicConfig is the configuration of a topic, as key=value.
type TopicConfig []string

// CreateError reports a failed request to create a topic.
type CreateError struct {
	Topic   NewTopic
	Message string // the broker's error message; may be empty
	Err     error
	// BrokerAway is true if the topic needs a broker that other topics have a replica on, and that is down.
	BrokerAway bool
}

func (e *CreateError) Error() string {
	err, ok := errors.AsType[*kerr.Error](e.Err)
	if !ok || e.Message == "" {
		return fmt.Sprintf("create topic %q: %v", e.Topic.Name, e.Err)
	}
	return fmt.Sprintf("create topic %q: %s: %s", e.Topic.Name, err.Message, e.Message)
}

func (e *CreateError) Unwrap() error { return e.Err }

// EnsureTopic creates the topic t if it does not exist, and returns its metadata. If creation is not allowed, the error is
// a *MissingTopicError. If the brokers reject the topic, it is a *CreateError.
func EnsureTopic(ctx context.Context, client *kgo.Client, t NewTopic, how Creation) (kmsg.MetadataResponseTopic, error) {
	found, brokers, err := FindTopic(ctx, client, t.Name)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		if t.Replicas = how.Replicas; t.Replicas == 0 {
			if t.Replicas, err = defaultReplicas(ctx, client, brokers, cmp.Or(how.Recent, new(RecentReplicas))); err != nil {
				return found, err
			}
		}
		err = t.create(ctx, client, how)
		if e, ok := errors.AsType[*CreateError](err); ok {
			e.BrokerAway = how.Replicas == 0 && int(t.Replicas) > brokers && errors.Is(err, kerr.InvalidReplicationFactor)
		}
		if err != nil || how.DryRun {
			return found, err
		}
		err = Retry(ctx, func() (err error) { // the metadata of a new topic takes time to reach all brokers
			found, _, err = FindTopic(ctx, client, t.Name)
			return err
		})
	}
	return found, err
}

// FindTopic returns a topic's metadata and the number of brokers. It bypasses the client's metadata cache, which would miss a new topic for seconds.
// If the topic does not exist, the error wraps kerr.UnknownTopicOrPartition.
func FindTopic(ctx context.Context, client kmsg.Requestor, name string) (topic kmsg.MetadataResponseTopic, brokers int, err error) {
	request := kmsg.NewPtrMetadataRequest()
	request.AllowAutoTopicCreation = false
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	response, err := request.RequestWith(ctx, client)
	if err == nil && len(response.Topics) != 1 {
		err = fmt.Errorf("metadata of %d topics, want 1", len(response.Topics))
	}
	if err == nil {
		topic, brokers = response.Topics[0], len(response.Brokers)
		err = kerr.ErrorForCode(topic.ErrorCode)
	}
	if err != nil && !errors.Is(err, kerr.LeaderNotAvailable) { // a leaderless topic still exists, and the Kafka client waits for its leader
		return topic, brokers, fmt.Errorf("look up topic %q: %w", name, err)
	}
	return topic, brokers, nil
}

func (t NewTopic) String() string {
	if t.Partitions == 0 { // the brokers have not said what their default is
		return fmt.Sprintf("%s (replicas: %d)", t.Name, t.Replicas)
	}
	return fmt.Sprintf("%s (partitions: %d, replicas: %d)", t.Name, t.Partitions, t.Replicas)
}

// Command returns a kafka-topics.sh command line that creates the topic.
func (t *NewTopic) Command() string {
	partitions := "<n>"
	if t.Partitions != 0 {
		partitions = fmt.Sprint(t.Partitions)
	}
	command := fmt.Sprintf("kafka-topics.sh --bootstrap-server <broker> --create --topic %s --partitions %s", quote.Word(t.Name), partitions)
	if t.Replicas > 0 {
		command += fmt.Sprintf(" --replication-factor %d", t.Replicas)
	}
	for _, config := range t.advised() {
		if !slices.Contains(t.Refused, config) {
			command += " --config " + config
		}
	}
	return command
}

// create creates the topic. It is not an error if another client creates the topic first.
func (t *NewTopic) create(ctx context.Context, client *kgo.Client, how Creation) error {
	if t.PartitionsFrom != "" {
		from, _, err := FindTopic(ctx, client, t.PartitionsFrom)
		if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return err
		}
		t.Partitions = cmp.Or(int32(len(from.Partitions)), t.Partitions)
	}
	if !how.Allowed {
		t.dropRefused(ctx, client)
		return &MissingTopicError{Topic: *t}
	}
	for configs := t.attempts(); ; configs = configs[1:] {
		response, err := t.request(ctx, client, configs[0], how.DryRun)
		switch {
		case errors.Is(err, kerr.TopicAlreadyExists):
			return nil
		case err == nil:
			t.Partitions = max(t.Partitions, response.NumPartitions) // brokers before Kafka 2.4 do not return the partition count
			if how.Created != nil && !how.DryRun {
				how.Created(*t)
			}
			return nil
		case !isRefusal(err):
			return &CreateError{Topic: *t, Message: response.ErrMessage, Err: err}
		case len(configs) == 1:
			t.Refused = t.findRefused(ctx, client)
			return &CreateError{Topic: *t, Message: response.ErrMessage, Err: err}
		}
	}
}

// attempts returns the topic configurations to try, in order. With three or more replicas, all except the last include min.insync.replicas=2. With
// Kafka's default of 1, the leader alone may acknowledge a record, which is lost if that leader fails.
func (t *NewTopic) attempts() (attempts []TopicConfig) {
	configs := t.Configs
	if len(configs) == 0 {
		configs = []TopicConfig{{}}
	}
	if t.Replicas < safeReplicas {
		return configs
	}
	for _, config := range configs {
		attempts = append(attempts, append(slices.Clone(config), "min.insync.replicas=2"))
	}
	return append(attempts, configs[len(configs)-1])
}

// TopicConfigs returns a topic's configuration as a map from setting name to value. It needs the DESCRIBE_CONFIGS permission.
func TopicConfigs(ctx context.Context, client *kgo.Client, topic string) (map[string]string, error) {
	described, err := kadm.NewClient(client).DescribeTopicConfigs(ctx, topic)
	if err != nil {
		return nil, err
	}
	config, err := described.On(topic, nil)
	if err := cmp.Or(err, config.Err); err != nil {
		return nil, err
	}
	return ConfigValues(config), nil
}

const (
	// Compacted is the setting of a topic that keeps the last value of each key.
	Compacted = "cleanup.policy=compact"
	// StateElsewhere is the way out for a cluster that cannot keep checkpoints.
	StateElsewhere = `set state.store to postgres, which keeps the checkpoints there (docs/guides/state.md); ` +
		`checkpoint.topic: "" works too, but then walferry does not notice skipped events. Both need delivery: at_least_once`

	safeReplicas = 3
)

// RecentReplicas saves a caller that creates many topics from listing all others for each. It is not safe for concurrent use.
type RecentReplicas struct {
	most int // replicas of any partition
	at   time.Time
}

const replicasKnownFor = 5 * time.Second

// defaultReplicas returns one replica for each broker, at most three. The metadata leaves out a broker that is restarting, but the other topics
// still have their replicas on it. Without it, a new topic would be too weak permanently.
func defaultReplicas(ctx context.Context, client *kgo.Client, brokers int, recent *RecentReplicas) (int16, error) {
	if brokers >= safeReplicas {
		return safeReplicas, nil
	}
	if time.Since(recent.at) < replicasKnownFor {
		return int16(min(max(brokers, recent.most), safeReplicas)), nil
	}
	all, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	if err != nil {
		return 0, fmt.Errorf("look up the replicas of other topics: %w", err)
	}
	for _, topic := range all.Topics {
		for _, partition := range topic.Partitions {
			brokers = max(brokers, len(partition.Replicas))
		}
	}
	*recent = RecentReplicas{brokers, time.Now()}
	return int16(min(brokers, safeReplicas)), nil
}

// request asks the brokers to create the topic with one configuration, or with dryRun whether they would.
func (t *NewTopic) request(ctx context.Context, client *kgo.Client, config TopicConfig, dryRun bool) (kadm.CreateTopicResponse, error) {
	responses, err := t.requestAll(ctx, client, config, dryRun, []string{t.Name})
	response, missing := responses.On(t.Name, nil)
	return response, cmp.Or(err, missing, response.Err)
}

// requestAll is request for topics that differ from t only in their names.
func (t *NewTopic) requestAll(ctx context.Context, client *kgo.Client, config TopicConfig, dryRun bool, names []string) (kadm.CreateTopicResponses, error) {
	const brokerDefault = -1
	admin := kadm.NewClient(client)
	send := admin.CreateTopics
	if dryRun {
		send = admin.ValidateCreateTopics
	}
	values := map[string]*string{}
	for _, option := range config {
		key, value, _ := strings.Cut(option, "=")
		values[key] = &value
	}
	return send(ctx, cmp.Or(t.Partitions, brokerDefault), t.Replicas, values, names...)
}

func isRefusal(err error) bool {
	return errors.Is(err, kerr.PolicyViolation) || errors.Is(err, kerr.InvalidConfig)
}

// findRefused asks the brokers about each setting of Command alone. If they refuse the topic without any setting too, that tells nothing.
func (t *NewTopic) findRefused(ctx context.Context, client *kgo.Client) (refused TopicConfig) {
	if _, err := t.request(ctx, client, nil, true); err != nil {
		return nil
	}
	for _, setting := range t.advised() {
		if _, err := t.request(ctx, client, TopicConfig{setting}, true); isRefusal(err) {
			refused = append(refused, setting)
		}
	}
	return refused
}

// dropRefused removes the first alternatives as long as the brokers say that they would refuse them, so that Command works there.
func (t *NewTopic) dropRefused(ctx context.Context, client *kgo.Client) {
	for len(t.Configs) > 1 {
		if _, err := t.request(ctx, client, t.Configs[0], true); !isRefusal(err) {
			return
		}
		t.Configs = t.Configs[1:]
	}
}

// advised returns the settings that a person should give the topic: those that walferry tries first.
func (t *NewTopic) advised() TopicConfig { return t.attempts()[0] }
