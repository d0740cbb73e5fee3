package wiring

import (
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/sink/kafka/kafkabroker"
	"github.com/walferry/walferry/sink/kafka/kafkastate"
)

func kafkaOptions(s database.Settings) kafkabroker.Options {
	return kafkabroker.Options{Kafka: s.Kafka, Log: s.Log, Dial: s.Dial}
}

func (o opening) kafka() kafkabroker.Broker {
	return kafkabroker.Broker{
		Options: kafkaOptions(o.settings), MaxRecords: o.settings.Limits().Records,
		Shared: o.process.kafka, Clients: o.process.clients, Topics: o.process.topics,
	}
}

func (o opening) kafkaState() kafkastate.Store {
	s := o.settings
	return kafkastate.Store{
		Broker: o.kafka(), Topic: s.Checkpoint.Topic, Key: s.CheckpointKey(), ExactlyOnce: s.ExactlyOnce, Names: config.Names(s.Entries),
		Events: s.TopicPatterns,
	}
}
