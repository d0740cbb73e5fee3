package wiring

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state/filestate"
	"github.com/walferry/walferry/internal/state/pgstate"
	"github.com/walferry/walferry/sink/kafka/kafkabroker"
	"github.com/walferry/walferry/sink/kafka/kafkastate"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

// opening is what the broker and the store of an entry are made of.
type opening struct {
	settings database.Settings
	server   pg.Server
	process  Process
}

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

func (o opening) nats() natsbroker.Broker {
	b := natsbroker.Broker{NATS: o.settings.Sink.NATS, Database: o.settings.CheckpointKey(), Topics: o.settings.UsedTopics(), MaxRecords: o.settings.Limits().Records, Log: o.settings.Log, Dial: o.settings.Dial}
	b.DefaultSized = config.DefaultSized(o.settings.File)
	b.Refusals = new(natsbroker.Refusals)
	routes := o.settings.Routes()
	for i, r := range o.settings.Database.Sources() {
		if r.Format == config.CloudEventsBinary || r.Format == config.CloudEventsStructured {
			b.CloudEvents = append(b.CloudEvents, routes[i].Patterns()...)
		}
	}
	return b
}

func (o opening) postgresState() pgstate.Store {
	s := o.settings
	store := pgstate.Store{
		Config: s.ConnConfig, Server: o.server, Admin: s.Admin, Key: s.CheckpointKey(), Log: s.Log, Pooled: s.Pooled,
		Watch: cmp.Or(o.process.watch, &pgstate.Watch{}), Granted: s.Granted,
		ForeignPublications: func(ctx context.Context, conn *pgx.Conn, schema string) ([]string, error) {
			return database.ForeignPublications(ctx, s, conn, schema)
		},
	}
	if s.Sink.File != "" {
		store.CopyPath = string(filestate.Of(s.Sink.File))
	}
	if s.State.Elsewhere() {
		store.Config, store.Admin, store.Elsewhere = s.State.ConnConfig, nil, true
	}
	return store
}
