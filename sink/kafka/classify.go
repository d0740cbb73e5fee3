package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

const ifEventIsSmall = ". If the event is small, the topic's limit is below Kafka's default: grant DESCRIBE_CONFIGS, so that walferry can read it"

// Classify returns the class of an error about Kafka topics or records, and a hint for the operator. ok is false for errors that any Kafka client may
// get, such as network and authorization errors.
func Classify(err error) (class sink.Class, hint string, ok bool) {
	if missing, is := errors.AsType[*kafkaclient.MissingTopicError](err); is {
		if missing.Vanished {
			return sink.Fatal, "find out who deleted it; then: " + missing.Topic.Command() +
				"; if consumers need its events again, `walferry repair` publishes the rows that the outbox tables still hold", true
		}
		return sink.Fatal, missing.Topic.Command(), true
	}
	if rejected, is := errors.AsType[*kafkaclient.CreateError](err); is &&
		isAny(rejected.Err, kerr.PolicyViolation, kerr.InvalidConfig, kerr.InvalidReplicationFactor, kerr.InvalidPartitions) {
		class, hint = classifyCreation(rejected)
		return class, hint, true
	}
	if rejected, is := errors.AsType[*kafkaclient.CreateError](err); is && errors.Is(rejected.Err, kerr.InvalidTopicException) { // for a topic of events, it is poison
		return sink.Fatal, "walferry needs this topic for itself, and Kafka takes . and _ for the same: delete the other topic, " +
			"or choose another name in kafka.dead_letter_topic or checkpoint.topic", true
	}
	if isAny(err, ErrTopicChanged, errLimitLowered) {
		return sink.Retry, "", true
	}
	if _, is := errors.AsType[*sink.PublishError](err); !is {
		return "", "", false
	}
	switch {
	case errors.Is(err, kerr.RecordListTooLarge):
		return sink.Poison, "raise segment.bytes of the topic to its max.message.bytes or above" + ifEventIsSmall, true
	case errors.Is(err, kerr.MessageTooLarge):
		return sink.Poison, "raise max.message.bytes of the topic to kafka.max_record or above, " +
			"or lower kafka.max_record so that such events are found before they are sent" + ifEventIsSmall, true
	case isAny(err, kerr.InvalidRecord, kerr.InvalidTopicException):
		return sink.Poison, "the brokers refuse this record: see the topic's configuration", true
	case isAny(err, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, // the next session checks whether the topic was deleted
		kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID, kerr.InvalidProducerEpoch, kerr.ProducerFenced, kerr.InvalidProducerIDMapping,
		kerr.SaslAuthenticationFailed, // worth a retry, because the next session reloads the credentials
		kgo.ErrRecordTimeout, kgo.ErrRecordRetries, errNotCreated, errAfterFailure, context.Canceled):
		return sink.Retry, "", true
	}
	return "", "", false
}

// classifyCreation says what to do about a topic that the brokers refuse to create.
func classifyCreation(e *kafkaclient.CreateError) (sink.Class, string) {
	create := "create it with what the brokers ask for: " + e.Topic.Command()
	switch {
	case strings.Contains(e.Message, "All brokers are currently fenced"): // the code is that of a wrong replication factor
		return sink.Retry, "the brokers have lost their controller for a while"
	case e.BrokerAway:
		return sink.Retry, fmt.Sprintf("other topics have %d replicas, so a broker is down: start it. If it will not return, set kafka.topics.replication_factor", e.Topic.Replicas)
	case errors.Is(e, kerr.InvalidPartitions) && e.Topic.Partitions == 0:
		return sink.Fatal, "set kafka.topics.partitions, because brokers before Kafka 2.4 do not choose the number; or " + create
	case slices.Contains(e.Topic.Refused, kafkaclient.Compacted):
		return sink.Fatal, "the brokers have no compaction: " + kafkaclient.StateElsewhere
	case len(e.Topic.Refused) > 0:
		return sink.Fatal, "the brokers refuse " + strings.Join(e.Topic.Refused, " and ") + ", so add the nearest values that they allow, and " + create
	}
	return sink.Fatal, create
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
