package database

import (
	"slices"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// Publishing returns the configuration of a sink for events from the WAL.
func (o DB) Publishing() broker.Config {
	routes := o.RouteConfig()
	if !o.Offline && !o.ReadsTables { // otherwise the row was just read
		routes.Gone = (&claims{o: o, lock: make(chan struct{}, 1)}).gone
	}
	return broker.Config{
		Config: sink.Config{Route: routes, MaxBuffered: o.Limits().Buffered},
		Screen: slices.ContainsFunc(o.Database.Sources(), func(r *config.Routing) bool { return r.Policy(route.Refused) == config.DeadLetter }),

		Waiting: o.logWaiting,
		Sources: o.Database.Sources(),
	}
}

// PublishingRows is Publishing for rows that are read from the outbox tables. Their records say so, and have no position.
func (o DB) PublishingRows() broker.Config {
	cfg := o.Publishing()
	cfg.Route.Gone = nil
	cfg.Route.PositionHeader, cfg.Route.Headers = "", []route.Header{{Key: event.HeaderSource, Value: []byte(event.SourceTable)}}
	return cfg
}

// logWaiting is the broker.Config.Waiting of every sink.
func (o DB) logWaiting(why string) {
	if why != "" {
		o.Log.Warn().Str("reason", why).Msg(o.Sink.Name() + " does not take an event, waiting until it does")
	}
}
