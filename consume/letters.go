package consume

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/consume/internal/engine"
)

const (
	safeReplicas = 3
	// checkLasts is how long dead letters share the result of one check of their topic.
	checkLasts = 2 * time.Second
	// refusalPause is the time between two checks after the brokers have refused one, if no record fails.
	refusalPause = 30 * time.Second
)

// setting is an entry in the configuration of a topic.
type setting struct{ name, value string }

// With these settings, Kafka deletes no record of a topic.
var (
	noAgeLimit   = setting{"retention.ms", "-1"}
	noSizeLimit  = setting{"retention.bytes", "-1"}
	noCompaction = setting{"cleanup.policy", "delete"}
	keepAll      = []setting{noAgeLimit, noSizeLimit, noCompaction}
)

// isReplayMark reports whether a record is the progress that `walferry dlq replay` has noted among the dead letters.
func isReplayMark(r *kgo.Record) bool {
	const mark = "walferry-replayed"
	return bytes.HasPrefix(r.Key, []byte(mark+":")) && header(r, "eventType") == mark
}

// letterTopic makes sure that the topic Config.DeadLetters exists, and keeps its records.
type letterTopic struct {
	client *kgo.Client
	name   string

	turn    chan struct{} // a lock for the fields below, for which the wait can end with a context
	checked time.Time
	problem error
}

func newLetterTopic(client *kgo.Client, name string) *letterTopic {
	return &letterTopic{client: client, name: name, turn: make(chan struct{}, 1)}
}

// prepareEarly repeats prepare until it succeeds. That protects the dead letters that the topic has already,
// and tells of a problem before a record fails.
func (t *letterTopic) prepareEarly(ctx context.Context, log *engine.Journal) {
	for ctx.Err() == nil {
		err := t.prepare(ctx)
		switch {
		case err == nil:
			t.makeRoom(ctx)
			return
		case isTransient(err): // the watcher reports an outage
			engine.Wait(ctx, checkLasts)
		default:
			log.Event(ctx, slog.LevelWarn, "consume: records that fail will keep their place, until their dead-letter topic is usable",
				"topic", t.name, "error", err)
			engine.Wait(ctx, refusalPause)
		}
	}
}

// prepare returns nil if a dead letter may be written.
func (t *letterTopic) prepare(ctx context.Context) error {
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if time.Since(t.checked) < checkLasts {
		return t.problem
	}
	err := t.check(ctx)
	// The brokers need a moment to learn of a new topic.
	for began := time.Now(); kerr.IsRetriable(err) && time.Since(began) < checkLasts; {
		engine.Wait(ctx, 100*time.Millisecond)
		err = t.check(ctx)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	t.checked = time.Now()
	t.problem = err
	return err
}

func (t *letterTopic) check(ctx context.Context) error {
	request := metadataRequest(append(t.client.GetConsumeTopics(), t.name))
	cluster, err := ask[*kmsg.MetadataResponse](ctx, t.client, request)
	if err != nil {
		return err
	}
	for _, topic := range cluster.Topics {
		if topic.Topic == nil || *topic.Topic != t.name {
			continue
		}
		switch err := kerr.ErrorForCode(topic.ErrorCode); {
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			if err := t.create(ctx, replicasFor(cluster)); err != nil {
				return err
			}
		case err != nil:
			return err
		}
	}
	return t.liftLimits(ctx)
}

// replicasFor returns one replica for each broker, at most three. The metadata leaves out a broker that is
// restarting, but the topics that the consumer reads still have their replicas on it.
func replicasFor(cluster *kmsg.MetadataResponse) int16 {
	brokers := len(cluster.Brokers)
	for _, topic := range cluster.Topics {
		for _, partition := range topic.Partitions {
			brokers = max(brokers, len(partition.Replicas))
		}
	}
	return int16(min(brokers, safeReplicas))
}

// create creates the topic. Managed clusters refuse some settings, so it tries again with fewer.
func (t *letterTopic) create(ctx context.Context, replicas int16) error {
	attempts := [][]setting{keepAll, {noAgeLimit}}
	if replicas == safeReplicas { // with Kafka's default, the leader alone may acknowledge a dead letter
		safe := append(slices.Clone(keepAll), setting{"min.insync.replicas", "2"})
		attempts = slices.Insert(attempts, 0, safe)
	}
	limits := t.readSizeLimits(ctx)
	var err error
	var settings []setting
	for _, settings = range attempts {
		err = t.createWithRoom(ctx, replicas, settings, limits)
		if !refusesSetting(err) {
			break
		}
	}
	if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
		return nil
	}
	if !refusesSetting(err) {
		settings = append(slices.Clip(settings), limits.choices()[0])
	}
	command := fmt.Sprintf("kafka-topics.sh --bootstrap-server <broker> --create --topic %s --partitions 1 --replication-factor %d --config %s",
		t.name, replicas, join(settings, " --config "))
	return advise("the topic does not exist, and the consumer cannot create it", err, command)
}

func (t *letterTopic) createWith(ctx context.Context, replicas int16, settings []setting) error {
	topic := kmsg.CreateTopicsRequestTopic{Topic: t.name, NumPartitions: 1, ReplicationFactor: replicas}
	for _, s := range settings {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: s.name, Value: &s.value})
	}
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = append(request.Topics, topic)
	response, err := ask[*kmsg.CreateTopicsResponse](ctx, t.client, request)
	if err != nil {
		return err
	}
	for _, result := range response.Topics {
		err = cmp.Or(err, brokerError(result.ErrorCode, result.ErrorMessage))
	}
	return err
}

// liftLimits replaces the limits that the topic only inherits from the brokers.
func (t *letterTopic) liftLimits(ctx context.Context) error {
	needed, hasOwnAge, err := t.neededSettings(ctx)
	if isTransient(err) {
		return fmt.Errorf("read the settings of the topic: %w", err)
	}
	if len(needed) == 0 { // also if the consumer may not read the settings, because then nothing shows a limit
		return nil
	}
	err = t.set(ctx, needed)
	// Whoever has set retention.ms on the topic has chosen its retention, so a refusal holds back no record.
	if err != nil && (!hasOwnAge || isTransient(err)) {
		command := fmt.Sprintf("kafka-configs.sh --bootstrap-server <broker> --alter --topic %s --add-config %s", t.name, join(needed, ","))
		return advise("the brokers' defaults would delete dead letters, and the consumer cannot change the topic", err, command)
	}
	return nil
}

// neededSettings returns those of keepAll for which the topic inherits another value, and whether it sets retention.ms itself.
func (t *letterTopic) neededSettings(ctx context.Context) (needed []setting, hasOwnAge bool, _ error) {
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.Resources = []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: t.name,
		ConfigNames:  []string{noAgeLimit.name, noSizeLimit.name, noCompaction.name},
	}}
	response, err := ask[*kmsg.DescribeConfigsResponse](ctx, t.client, request)
	if err != nil {
		return nil, false, err
	}
	own := map[string]string{}
	inherited := map[string]string{}
	for _, resource := range response.Resources {
		if err := kerr.ErrorForCode(resource.ErrorCode); err != nil {
			return nil, false, err
		}
		for _, c := range resource.Configs {
			switch {
			case c.Value == nil:
			case c.Source == kmsg.ConfigSourceDynamicTopicConfig:
				own[c.Name] = *c.Value
			case c.Source > kmsg.ConfigSourceDynamicTopicConfig: // the brokers' configuration, or Kafka's default
				inherited[c.Name] = *c.Value
			}
		}
	}
	if own[noCompaction.name] == "compact" { // retention does not apply
		return nil, false, nil
	}
	for _, s := range keepAll {
		if value, isInherited := inherited[s.name]; isInherited && value != s.value {
			needed = append(needed, s)
		}
	}
	return needed, own[noAgeLimit.name] != "", nil
}

// set changes some settings of the topic, and leaves the others.
func (t *letterTopic) set(ctx context.Context, settings []setting) error {
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.name}
	for _, s := range settings {
		change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: s.name, Op: kmsg.IncrementalAlterConfigOpSet, Value: &s.value}
		resource.Configs = append(resource.Configs, change)
	}
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = append(request.Resources, resource)
	response, err := ask[*kmsg.IncrementalAlterConfigsResponse](ctx, t.client, request)
	if err != nil {
		return err
	}
	for _, result := range response.Resources {
		err = cmp.Or(err, brokerError(result.ErrorCode, result.ErrorMessage))
	}
	return err
}

// advise returns an error with the command that an administrator has to run.
func advise(problem string, cause error, command string) error {
	switch {
	case isTransient(cause):
		return fmt.Errorf("%s: %w", problem, cause)
	case refusesSetting(cause):
		return fmt.Errorf("%s: %w; run `%s` with the highest limits that the cluster allows in place of -1", problem, cause, command)
	}
	return fmt.Errorf("%s: %w; run `%s`", problem, cause, command)
}

func join(settings []setting, separator string) string {
	var texts []string
	for _, s := range settings {
		texts = append(texts, s.name+"="+s.value)
	}
	return strings.Join(texts, separator)
}

// brokerError returns the error for a code, with the broker's explanation.
func brokerError(code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil || message == nil {
		return err
	}
	return fmt.Errorf("%w (%s)", err, *message)
}

func refusesSetting(err error) bool {
	return errors.Is(err, kerr.PolicyViolation) || errors.Is(err, kerr.InvalidConfig)
}

// isTransient reports whether a request has failed without a refusal, so that the next one may succeed.
func isTransient(err error) bool {
	_, isNetwork := errors.AsType[net.Error](err)
	isUnanswered := errors.Is(err, errNoAnswer) || errors.Is(err, context.Canceled)
	return isNetwork || isUnanswered || isThrottled(err) || kerr.IsRetriable(err) || kgo.IsRetryableBrokerErr(err)
}
