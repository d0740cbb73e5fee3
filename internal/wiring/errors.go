package wiring

import (
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/state/pgstate"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka/kafkabroker"
)

// ClassifySink returns the class of an error of a sink or a store, and a hint for the operator. ok is false for other errors.
// It asks every kind of broker, and each knows only its own errors.
func ClassifySink(err error) (class sink.Class, hint string, ok bool) {
	for _, kind := range brokerKinds() {
		if class, hint, ok = kind.classify(err); ok {
			return class, hint, true
		}
	}
	return pgstate.Classify(err)
}

// IsBadLogin reports whether a broker has rejected a password or a token.
func IsBadLogin(err error) bool {
	return slices.ContainsFunc(brokerKinds(), func(kind brokerKind) bool { return kind.badLogin(err) })
}

// ClassifyClient is ClassifySink for an answer that any client of a broker may get.
func ClassifyClient(err error) (class sink.Class, hint string, ok bool) {
	return kafkabroker.ClassifyClient(err)
}

// IsTransient reports whether a broker's client takes err for temporary.
func IsTransient(err error) bool { return kafkabroker.IsTransient(err) }

// IsBrokersAnswer reports whether err has an error code that Kafka has sent.
func IsBrokersAnswer(err error) bool { return kafkabroker.IsAnswer(err) }

// IsStateDenied reports whether a broker has refused a right that walferry needs for its own state.
func IsStateDenied(err error) bool { return kafkabroker.IsStateDenied(err) }

// DSNKey returns the key of the DSN that an error of a connection to Postgres is about.
func DSNKey(err error) string {
	if pgstate.IsElsewhere(err) {
		return "state.dsn"
	}
	return "dsn"
}

// IsAboutServer reports whether err is a failure to connect or to log in, or has a broker's advice. No command should print it without its hint.
func IsAboutServer(err error) bool {
	return match.Of[*pgconn.ConnectError](err) || match.Of[*hint.ContactError](err) || match.Of[*broker.Error](err)
}
