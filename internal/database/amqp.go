package database

import (
	"maps"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/amqpfields"
	"github.com/walferry/walferry/internal/route/format"
)

// amqpSteps returns the steps that only RabbitMQ needs, and adds their columns to columns.
func (o Settings) amqpSteps(r *config.Routing, columns *decode.Columns) []route.Step {
	if !o.Sink.RabbitMQ.IsSet() {
		return nil
	}
	exchange, _ := amqpfields.ParseExchange(o.Sink.RabbitMQ.Exchange, columns) // config.Parse has checked it
	steps := exchange.Steps(config.TopicRule(o.Sink))
	for _, property := range slices.Sorted(maps.Keys(r.Properties)) {
		steps = append(steps, amqpfields.PropertyStep(property, r.Properties[property], columns))
	}
	if r.Format == config.CloudEventsBinary || r.Format == config.CloudEventsStructured {
		steps = append(steps, format.BindingHeaders(r.Format == config.CloudEventsStructured, "cloudEvents_", "cloudEvents:"))
	}
	if r.TypedHeaders {
		steps = append(steps, amqpfields.TypedStep(r.Columns[decode.Role("headers")]))
	}
	return steps
}
