package kafkabroker

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config/oauth"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka/kafkachecks"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// ClassifyClient returns the class of an answer that any Kafka client may get, and a hint for the operator. ok is false for other errors.
func ClassifyClient(err error) (class sink.Class, hint string, ok bool) {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case match.Of[readDeniedError](err):
		return sink.Fatal, "grant the client READ and DESCRIBE_CONFIGS on all topics of events; " + kafkachecks.SeeACLs, true
	case is(kerr.TopicAuthorizationFailed) && match.Of[*kafkaclient.CreateError](err):
		return sink.Fatal, "grant the client CREATE on the topic, or create it yourself; " + kafkachecks.SeeACLs, true
	case is(kerr.TopicAuthorizationFailed):
		return sink.Fatal, "grant the client WRITE, DESCRIBE on that topic, and READ and DESCRIBE_CONFIGS as well on checkpoint.topic. " +
			"To read events back, it needs READ and DESCRIBE_CONFIGS on all topics of events; " + kafkachecks.SeeACLs, true
	case is(kerr.ClusterAuthorizationFailed):
		return sink.Fatal, "grant the client WRITE, DESCRIBE and CREATE on its topics, and before Kafka 2.8 also IDEMPOTENT_WRITE on the cluster", true
	case is(kerr.TransactionalIDAuthorizationFailed):
		return sink.Fatal, "grant the client WRITE on transactional IDs with the prefix walferry. If it may have no transactions, " + kafkaclient.StateElsewhere, true
	case is(kerr.UnsupportedForMessageFormat, kerr.UnsupportedCompressionType):
		return sink.Fatal, "set kafka.compression to gzip or none, because some services take nothing else. If that does not help, the brokers lack idempotent producers", true
	case is(kerr.PolicyViolation): // how Azure Event Hubs ends a request that it has throttled for too long
		return sink.Retry, "the service may be throttling walferry: raise its throughput limit, or kafka.request_timeout", true
	case match.Of[kafkaclient.ThrottledError](err):
		return sink.Retry, kafkaclient.ThrottledHint, true
	case is(kerr.SaslAuthenticationFailed, kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState):
		return sink.Fatal, "check kafka.sasl and the listener's mechanisms; with AWS_MSK_IAM, the policy must allow kafka-cluster:Connect", true
	case is(kerr.TransactionAbortable, kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID, kerr.InvalidTxnState, kerr.OperationNotAttempted,
		kerr.ConcurrentTransactions, kerr.UnknownServerError):
		return sink.Retry, "", true // the next session starts with a new producer
	case is(kerr.InvalidTimestamp):
		return sink.Fatal, "compare this host's clock with the brokers'", true
	}
	return "", "", false
}

// readDeniedError is the brokers' refusal to let a command read a topic of events.
type readDeniedError struct{ error }

func (e readDeniedError) Unwrap() error { return e.error }

// IsTransient reports whether another attempt may succeed, unless err also has a cause that says otherwise, such as a bad certificate.
func IsTransient(err error) bool {
	return kerr.IsRetriable(err) || errors.Is(err, kgo.ErrClientClosed) || errors.Is(err, oauth.ErrNoToken)
}

// IsAnswer reports whether err has an error code of the brokers.
func IsAnswer(err error) bool { return match.Of[*kerr.Error](err) }

// IsBadLogin reports whether the brokers have rejected a password or a token.
func IsBadLogin(err error) bool { return errors.Is(err, kerr.SaslAuthenticationFailed) }

// IsStateDenied reports whether the brokers have refused a right on the transactional ID, or on a topic for another purpose than to publish an event.
func IsStateDenied(err error) bool {
	_, aboutEvent := errors.AsType[sink.EventError](err)
	return errors.Is(err, kerr.TransactionalIDAuthorizationFailed) || errors.Is(err, kerr.TopicAuthorizationFailed) && !aboutEvent
}
