package wiring

import (
	"github.com/walferry/walferry/internal/config"
	natsbroker "github.com/walferry/walferry/internal/impl/broker/nats"
)

func (o Options) nats() natsbroker.Broker {
	b := natsbroker.Broker{NATS: o.Sink.NATS, Database: o.CheckpointKey(), Topics: o.settings().UsedTopics(), MaxRecords: o.Limits().Records, Log: o.Log, Dial: o.Dial}
	b.DefaultSized = config.DefaultSized(o.rest.File)
	b.Refusals = new(natsbroker.Refusals)
	routes := o.RouteConfig().Sources
	for i, r := range o.Database.Sources() {
		if r.Format == config.CloudEventsBinary || r.Format == config.CloudEventsStructured {
			b.CloudEvents = append(b.CloudEvents, routes[i].Patterns()...)
		}
	}
	return b
}
