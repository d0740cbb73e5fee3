package wiring

import (
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/impl/broker/amazon"
	filebroker "github.com/walferry/walferry/internal/impl/broker/file"
	kafkabroker "github.com/walferry/walferry/internal/impl/broker/kafka"
	natsbroker "github.com/walferry/walferry/internal/impl/broker/nats"
	"github.com/walferry/walferry/internal/impl/broker/rabbitmq"
	"github.com/walferry/walferry/internal/impl/broker/webhook"
	kafkastate "github.com/walferry/walferry/internal/impl/state/kafka"
	natsstate "github.com/walferry/walferry/internal/impl/state/nats"
	pgstate "github.com/walferry/walferry/internal/impl/state/postgres"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// brokerKind is all that walferry needs to know of a kind of broker, besides its configuration.
type brokerKind struct {
	key  string // as config.SinkKey
	open func(Options) broker.Broker
	// state returns where checkpoints and dead letters are kept unless state.store is postgres. Either may be nil.
	state    func(Options) (state.Store, state.Letters)
	classify func(error) (class sink.Class, hint string, ok bool)
	badLogin func(error) bool
}

// brokerKinds has a row for each kind of broker. The rows name no fields, so that one that leaves a part out does not compile.
// ClassifySink asks them in this order.
func brokerKinds() []brokerKind {
	return []brokerKind{
		{"file", openFile, stateOfFile, filebroker.Broker{}.Classify, func(error) bool { return false }},
		{"nats", openNATS, stateOfNATS, natsbroker.Broker{}.Classify, natsbroker.IsBadLogin},
		{"rabbitmq", openRabbitMQ, stateInPostgres, rabbitmq.Broker{}.Classify, match.Is(rabbitmq.ErrLogin)},
		{"webhook", openWebhook, stateInPostgres, webhook.Broker{}.Classify, func(error) bool { return false }},
		{"sqs", openAmazon, stateInPostgres, amazon.Broker{}.Classify, func(error) bool { return false }},
		{"sns", openAmazon, stateInPostgres, amazon.Broker{}.Classify, func(error) bool { return false }},
		{"kafka", openKafka, stateOfKafka, kafkabroker.Broker{}.Classify, kafkabroker.IsBadLogin},
	}
}

// brokerKindOf returns the kind of broker that o configures.
func brokerKindOf(o Options) brokerKind {
	key := config.SinkKey(o.Sink)
	for _, kind := range brokerKinds() {
		if kind.key == key {
			return kind
		}
	}
	panic("wiring: brokerKinds has no row for sink." + key)
}

// brokerOf returns where events go.
func brokerOf(o Options) broker.Broker { return brokerKindOf(o).open(o) }

// stateOf returns where checkpoints and dead letters are kept. Either may be nil.
func stateOf(o Options) (state.Store, state.Letters) {
	if o.State.Store == config.StorePostgres {
		return stateInPostgres(o)
	}
	return brokerKindOf(o).state(o)
}

func openFile(o Options) broker.Broker { return filebroker.Broker{Path: o.Sink.File} }

func openNATS(o Options) broker.Broker { return o.nats() }

func openRabbitMQ(o Options) broker.Broker {
	return rabbitmq.Broker{Config: o.Sink.RabbitMQ, MaxRecords: o.Limits().Records}
}

func openWebhook(o Options) broker.Broker {
	return webhook.Broker{Endpoints: *o.Sink.Webhook, Database: o.Database.Name, MaxRecords: o.Limits().Records}
}

func openAmazon(o Options) broker.Broker {
	return amazon.Broker{Sink: o.Sink, Database: o.Database.Name, MaxRecords: o.Limits().Records}
}

func openKafka(o Options) broker.Broker { return o.kafka() }

func stateInPostgres(o Options) (state.Store, state.Letters) {
	store := o.postgresState()
	return store, pgstate.Letters{Store: store, Broker: brokerOf(o), Database: o.Database.Name, Limit: database.LetterReadLimit(o.settings())}
}

// stateOfFile has no dead letters. It has checkpoints only if a program has set a topic for them, which a configuration file cannot do.
func stateOfFile(o Options) (state.Store, state.Letters) {
	store, _ := stateOfKafka(o)
	return store, nil
}

func stateOfNATS(o Options) (state.Store, state.Letters) {
	store := natsstate.Store{Broker: o.nats()}
	return store, natsstate.Letters{Store: store, Database: o.Database.Name, Limit: database.LetterReadLimit(o.settings())}
}

// stateOfKafka keeps dead letters also when checkpoints are turned off.
func stateOfKafka(o Options) (state.Store, state.Letters) {
	letters := kafkastate.Letters{Store: o.kafkaState(), Topic: o.Kafka.DeadLetterTopic, Database: o.Database.Name, Slot: o.Database.StateName()}
	letters.Limit = database.LetterReadLimit(o.settings())
	if o.Checkpoint.Topic == "" {
		return nil, letters
	}
	return letters.Store, letters
}
