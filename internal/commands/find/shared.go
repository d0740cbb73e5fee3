package find

import (
	"context"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
)

// isForeign reports whether a record with the id is that of a row in another database. Databases may share a topic, and only a claim check
// names its own. If nothing tells whose the record is, the event's Reason says so.
func (s *search) isForeign(ctx context.Context, k *broker.Stored) bool {
	if _, named := k.Header(event.HeaderDatabase); named || s.event.Table != "" || s.event.Letter != nil {
		return false
	}
	var sharers []string
	for _, o := range s.Databases {
		name := o.Database.Name
		if name == s.DB.Database.Name || !slices.ContainsFunc(o.RouteConfig().Sources, func(from route.Source) bool { return route.Allows(from.Patterns(), k.Topic) }) {
			continue
		}
		other := s.neighbour(ctx, o)
		if slices.ContainsFunc(other.report.Events, func(e *Event) bool { return e.row != nil && newSearch(other, e).matches(k) }) {
			s.foreign = name
			return true
		}
		sharers = append(sharers, name)
	}
	if sharers != nil {
		s.event.Reason = "the record may also be from database " + strings.Join(sharers, " or ") + ": the topic is shared, and no row tells whose it is"
	}
	return false
}

// neighbour returns the rows with the id in another database. If that cannot be read, it has none.
func (r *run) neighbour(ctx context.Context, db database.DB) *run {
	other := r.neighbours[db.Database.Name]
	if other == nil {
		other = &run{Options: Options{DB: db, ID: r.ID, Key: r.Key, Timeout: r.Timeout}, byKey: r.byKey}
		other.try(ctx, "", other.readRows)
		r.neighbours[db.Database.Name] = other
	}
	return other
}
