package wiring

import (
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/state/pgstate"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/amazon"
	"github.com/walferry/walferry/sink/file"
	"github.com/walferry/walferry/sink/kafka/kafkabroker"
	"github.com/walferry/walferry/sink/kafka/kafkastate"
	"github.com/walferry/walferry/sink/nats/natsbroker"
	"github.com/walferry/walferry/sink/nats/natsstate"
	"github.com/walferry/walferry/sink/rabbitmq"
	"github.com/walferry/walferry/sink/webhook"
)

// brokerKind is all that walferry needs to know of a kind of broker, besides its configuration.
type brokerKind struct {
	key  string // as config.SinkKey
	open func(opening) broker.Broker
	// state returns where checkpoints and dead letters are kept unless state.store is postgres. Either may be nil.
	state    func(opening) (state.Store, state.Letters)
	classify func(error) (class sink.Class, hint string, ok bool)
	badLogin func(error) bool
}

// brokerKinds has a row for each kind of broker. The rows name no fields, so that one that leaves a part out does not compile.
// ClassifySink asks them in this order.
func brokerKinds() []brokerKind {
	return []brokerKind{
		{"file", openFile, stateOfFile, file.Broker{}.Classify, func(error) bool { return false }},
		{"nats", openNATS, stateOfNATS, natsbroker.Broker{}.Classify, natsbroker.IsBadLogin},
		{"rabbitmq", openRabbitMQ, stateInPostgres, rabbitmq.Broker{}.Classify, match.Is(rabbitmq.ErrLogin)},
		{"webhook", openWebhook, stateInPostgres, webhook.Broker{}.Classify, func(error) bool { return false }},
		{"sqs", openAmazon, stateInPostgres, amazon.Broker{}.Classify, func(error) bool { return false }},
		{"sns", openAmazon, stateInPostgres, amazon.Broker{}.Classify, func(error) bool { return false }},
		{"kafka", openKafka, stateOfKafka, kafkabroker.Broker{}.Classify, kafkabroker.IsBadLogin},
	}
}

// brokerKindOf returns the kind of broker that o configures.
func brokerKindOf(o opening) brokerKind {
	key := config.SinkKey(o.settings.Sink)
	for _, kind := range brokerKinds() {
		if kind.key == key {
			return kind
		}
	}
	panic("wiring: brokerKinds has no row for sink." + key)
}

// brokerOf returns where events go.
func brokerOf(o opening) broker.Broker { return brokerKindOf(o).open(o) }

// stateOf returns where checkpoints and dead letters are kept. Either may be nil.
func stateOf(o opening) (state.Store, state.Letters) {
	if o.settings.State.Store == config.StorePostgres {
		return stateInPostgres(o)
	}
	return brokerKindOf(o).state(o)
}

func openFile(o opening) broker.Broker { return file.Broker{Path: o.settings.Sink.File} }

func openNATS(o opening) broker.Broker { return o.nats() }

func openRabbitMQ(o opening) broker.Broker {
	return rabbitmq.Broker{Config: o.settings.Sink.RabbitMQ, MaxRecords: o.settings.Limits().Records}
}

func openWebhook(o opening) broker.Broker {
	return webhook.Broker{Endpoints: *o.settings.Sink.Webhook, Database: o.settings.Database.Name, MaxRecords: o.settings.Limits().Records}
}

func openAmazon(o opening) broker.Broker {
	return amazon.Broker{Sink: o.settings.Sink, Database: o.settings.Database.Name, MaxRecords: o.settings.Limits().Records}
}

func openKafka(o opening) broker.Broker { return o.kafka() }

func stateInPostgres(o opening) (state.Store, state.Letters) {
	store := o.postgresState()
	return store, pgstate.Letters{Store: store, Broker: brokerOf(o), Database: o.settings.Database.Name, Limit: database.LetterReadLimit(o.settings)}
}

// stateOfFile is no state. A file has a sidecar instead, or state.store is postgres.
func stateOfFile(opening) (state.Store, state.Letters) { return nil, nil }

func stateOfNATS(o opening) (state.Store, state.Letters) {
	store := natsstate.Store{Broker: o.nats()}
	return store, natsstate.Letters{Store: store, Database: o.settings.Database.Name, Limit: database.LetterReadLimit(o.settings)}
}

// stateOfKafka keeps dead letters also when checkpoints are turned off.
func stateOfKafka(o opening) (state.Store, state.Letters) {
	letters := kafkastate.Letters{Store: o.kafkaState(), Topic: o.settings.Kafka.DeadLetterTopic, Database: o.settings.Database.Name, Slot: o.settings.Database.StateName()}
	letters.Limit = database.LetterReadLimit(o.settings)
	letters.Indexes = o.process.letters
	if o.settings.Checkpoint.Topic == "" {
		return nil, letters
	}
	return letters.Store, letters
}
