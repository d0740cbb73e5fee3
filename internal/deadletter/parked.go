package deadletter

import (
	"cmp"
	"context"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
)

// KindParked is the kind of a dead letter that has no fault of its own.
const KindParked route.Kind = "parked"

// Key identifies the events that must stay in order.
type Key struct {
	Topic string // empty if the event has no valid topic; the Key then stands for its aggregate ID in all topics
	Hash  string // SHA-256 of the aggregate ID; empty if the event has none
}

// KeyOf returns the Key of an event.
func KeyOf(router *route.Router, ev *decode.Event) Key {
	if ev.AggregateID == nil {
		return Key{}
	}
	topic, _ := router.Topic(ev)
	return Key{topic, hashOf(ev.AggregateID)}
}

// Parked holds the keys that have an open dead letter. Each has the position from which its events are parked, or zero for all events. After a
// crash, events from before that position may be redelivered, and must not be queued after later ones.
type Parked map[Key]event.Position

// MaxParked is the maximum number of parked keys of a database. They take about 20 MB.
const MaxParked = 100_000

// LoadParked reads the parked keys from the dead-letter topic. progress is where the session resumes. It decodes each dead letter
// with cfg, because the configuration may now give its key another topic or column.
func LoadParked(ctx context.Context, o *wiring.Options, cfg decode.Config, systemID string, progress replication.Progress) (Parked, error) {
	p, decoder, router, sources := Parked{}, decode.NewDecoder(cfg), route.New(o.RouteConfig()), o.Database.Sources()
	return p, eachOpen(ctx, o, func(l *Letter) error {
		switch ev, _ := l.event(decoder); {
		case ev == nil || !sources[ev.Source].ParkKeys:
		case l.passed(systemID, progress):
			p.Add(KeyOf(router, ev), event.Position{})
		default:
			p.Add(KeyOf(router, ev), l.Position)
		}
		return nil
	})
}

// Add parks the events of a key, from a position on.
func (p Parked) Add(key Key, from event.Position) {
	if key.Hash != "" && !p.has(key, from) {
		p[key] = from
	}
}

// Has reports whether the event with that key and position has to wait for a dead letter.
func (p Parked) Has(key Key, at event.Position) bool {
	return p.has(key, at) || p.has(Key{Hash: key.Hash}, at)
}

func (p Parked) has(key Key, at event.Position) bool {
	from, ok := p[key]
	return ok && cmp.Or(cmp.Compare(from.Timeline, at.Timeline), cmp.Compare(from.CommitLSN, at.CommitLSN), cmp.Compare(from.Index, at.Index)) <= 0
}
