package publish

import (
	"bytes"
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/health/tracing"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// Spans says what the spans of a Publisher's events tell. There are spans only if its database has a Tracer.
type Spans struct {
	None        bool   // the events reach no consumer
	Copies      bool   // the events are sent a second time, so they have not waited in the outbox
	TopicPrefix string // as in the sink's route.Config
}

// tracer is what a Publisher needs for spans. While an event is sampled, it stands between the Output and its sink.
type tracer struct {
	sink.Sink
	spans   *tracing.Tracer
	system  string
	db      *database.DB
	headers *route.Router // gives an event the headers that the sink will, and asks no server
	bare    decode.Event  // the current event without its payload
	message route.Message // has the headers of bare
	span    *tracing.Span // of the current event, until a sink has taken it
	kept    *fallback     // of the current event, if the sink is a broker.Refuser
}

func newTracer(db database.DB) *tracer {
	db.Tracer.LogTo(db.Log)
	db.Offline = true
	db.Log = zerolog.Nop()
	cfg := db.RouteConfig()
	cfg.Reserved = nil
	for i, source := range cfg.Sources { // an event whose topic is wrong has a trace too
		cfg.Sources[i] = route.Source{Topic: route.MustTemplate("any"), Steps: source.Steps}
	}
	return &tracer{spans: db.Tracer, system: config.SinkKey(db.Sink), db: &db, headers: route.New(cfg)}
}

// maySample looks at every value that could become a header.
func (t *tracer) maySample(ev *decode.Event) bool {
	for i := decode.StandardRoles; i < len(ev.Layout.Columns); i++ {
		if ev.Layout.Columns[i].Name != "" && t.spans.MaySample(ev.Value(i)) {
			return true
		}
	}
	return false
}

// header returns the value of the current event's header, whose name may be in any case, as in HTTP.
func (t *tracer) header(name string) []byte {
	for _, h := range t.message.Headers {
		if strings.EqualFold(h.Key, name) {
			return bytes.TrimSpace(h.Value)
		}
	}
	return nil
}

// Publish implements sink.Sink. The span ends when the event is acknowledged, or has failed.
func (t *tracer) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	span := t.span
	kept := &fallback{}
	t.kept = kept
	err := t.Sink.Publish(ctx, ev, at, func(err error) {
		if err != nil { // a letter may be on its way to the store
			span.End(t.failure(err))
		} else {
			span.End(string(kept.stored))
		}
		done(err)
	})
	t.kept = nil
	if err == nil {
		t.span = nil
	}
	return err
}

// unsent ends the span of the current event, if no sink has taken it. A superseded event has none.
func (t *tracer) unsent(s delivery.State, err error) {
	if t.span != nil && (err != nil || s != delivery.Superseded) {
		t.span.End(t.failure(err))
	}
	t.span = nil
}

// failure names the kind of err. Its text stays out of spans, because a broker may repeat values in it.
func (t *tracer) failure(err error) string {
	if err == nil {
		return ""
	}
	return cmp.Or(string(KindOf(t.db, err)), "not_acknowledged")
}
