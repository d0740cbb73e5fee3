package replay

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink/file"
)

// output is the destination of replayed events: it publishes, prints or counts them. Its methods behave like those of sink.Sink.
type output interface {
	Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error
	Flush(context.Context) error
	Close()
}

// output opens the destination of the replayed events: a counter for a dry run, JSON lines if Options.Lines is set, or else Kafka.
func (r *run) output(ctx context.Context) (output, error) {
	cfg := r.SinkConfig()
	cfg.Route.PositionHeader = cmp.Or(cfg.Route.PositionHeader, event.HeaderPosition)
	if r.stream == nil {
		cfg = r.TableSinkConfig()
	}
	if r.Lines == nil {
		cfg.Route.Headers = append(cfg.Route.Headers, route.Header{Key: event.HeaderReplay, Value: []byte(r.report.ID)})
	}
	if !r.Target.InPlace {
		if reason := route.IllegalTopic(r.Target.Prefix + "x"); reason != "" {
			return nil, hint.Errorf("choose another --topic-prefix", "%q cannot begin the name of a topic: %s", r.Target.Prefix, reason)
		}
		cfg.Route.TopicPrefix = r.Target.Prefix
		cfg.PartitionsFrom = func(topic string) string { return strings.TrimPrefix(topic, r.Target.Prefix) }
	}
	r.router = route.New(cfg.Route)
	switch {
	case r.DryRun:
		return &counter{router: r.router}, nil
	case r.Lines != nil:
		return file.New(r.Lines, cfg.Config), nil
	}
	cfg.Create.Created = func(t kafka.NewTopic) { r.Say("created topic " + t.String()) }
	return r.OpenSink(ctx, cfg)
}

// counter is the output of a dry run. It checks that each event could be published, but sends nothing.
type counter struct {
	router  *route.Router
	message route.Message // scratch space, reused for each event
}

func (c *counter) Publish(ctx context.Context, ev *decode.Event, _ time.Time, done func(error)) error {
	err := c.router.Fill(ctx, &c.message, ev)
	if err == nil {
		done(nil)
	}
	return err
}

func (*counter) Flush(context.Context) error { return nil }
func (*counter) Close()                      {}
