package wiring

import (
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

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
