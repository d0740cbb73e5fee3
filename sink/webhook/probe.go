package webhook

import (
	"cmp"
	"context"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink/sender"
)

// Probe implements broker.Probed. Each endpoint gets one event for each form that its real events may have.
func (b Broker) Probe(ctx context.Context, events []broker.TestEvent) finding.List {
	return b.each(ctx, func(c *client, ctx context.Context, found *finding.List) {
		own := slices.DeleteFunc(slices.Clone(events), func(e broker.TestEvent) bool { return !mayTake(c.Topics, e.Topics) })
		if len(own) == 0 { // it is an endpoint for replays
			own = events
		}
		sent := map[form]bool{}
		for _, e := range own {
			if f := formOf(e); !sent[f] {
				sent[f] = true
				c.probe(ctx, e, found)
			}
		}
	})
}

// form is what decides on the layout of a request.
type form struct {
	format, contentType string
	payloadType         uint32
}

func formOf(e broker.TestEvent) form {
	return form{e.Routing.Format, e.Routing.ContentType, e.Event.Layout.Types[decode.RolePayload].OID}
}

// mayTake reports whether an endpoint with the patterns wanted may get events whose topics match the patterns offered.
func mayTake(wanted, offered []string) bool {
	takesOffered := func(pattern string) bool { return route.Allows(wanted, pattern) }
	isOffered := func(pattern string) bool { return route.Allows(offered, pattern) }
	return slices.ContainsFunc(offered, takesOffered) || slices.ContainsFunc(wanted, isOffered)
}

func (c *client) probe(ctx context.Context, e broker.TestEvent, found *finding.List) {
	m := &message{Message: e.Message}
	l := newLayout("", broker.Config{Sources: []*config.Routing{e.Routing}})
	if _, err := l.prepare(m, e.Event); err != nil {
		found.Fail("test event", "it is not sent", err)
		return
	}
	m.Data.Own.id = string(e.Event.ID)
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	r := l.request([]*message{m}, c.Batch > 1)
	o := c.post(ctx, r)
	what := c.name + " " + o.What
	switch o.Meaning {
	case sender.Accepted:
		found.OK("test event", "%s", what)
	case sender.Refused:
		found.Add(finding.Warning, "test event", what, "an event with this answer halts its database, or becomes a dead letter",
			"let the receiver take "+r.header.Get(headerType)+", answer 2xx to the type "+m.Topic+", and 401 to a wrong signature")
	default:
		found.Add(finding.Failure, "test event", what, whyEndpoint, cmp.Or(o.Cure, "see the log of the receiver"))
	}
}
