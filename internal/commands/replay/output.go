package replay

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/file"
)

// openOutput opens the destination of the replayed events: a counter for a dry run, JSON lines if Options.Lines is set, or else the broker.
func (r *run) openOutput(ctx context.Context) error {
	cfg, err := r.sinkConfig()
	if err != nil {
		return err
	}
	r.router, r.selector = route.New(cfg.Route), newSelector(r.Selection, r.DB)
	o := publish.Options{DB: r.DB, Rules: publish.Rules{LeftOut: r.leftOut}, Inflight: r.inflight, Fail: r.fail}
	if !r.probing {
		o.Limit = r.whole.limit
	}
	if r.pauses() {
		o.BeforeFirst = func(context.Context) { r.pausing.published = true }
	}
	o.Open = publish.To(file.Broker{Writer: r.lines()}, cfg)
	if r.Lines == nil {
		if err := r.protectConsumers(ctx, &o); err != nil {
			return err
		}
		o.Open, o.Timeout = publish.To(o.DB.Broker, cfg), publish.Timeout
	} else {
		o.Prints = true
		r.omitLetters(ctx, &o)
	}
	awaitsFile := r.checking && r.Pause && r.DB.Broker.Traits().OneWriter // the bridge has it until the pause
	if r.DryRun || awaitsFile {
		r.writes.Prefix = cfg.Route.TopicPrefix
		o.Open = func(context.Context) (sink.Sink, error) { return &counter{router: r.router}, nil }
	}
	o.Spans = publish.Spans{None: r.DryRun || r.Lines != nil, Copies: true, TopicPrefix: cfg.Route.TopicPrefix}
	r.out, err = publish.Start(ctx, o)
	if errors.Is(err, broker.ErrBusy) {
		return hint.Errorf("stop `walferry run` for the replay, or use --in-place --pause, or --to stdout", "%v", err)
	}
	return err
}

// lines returns where the events are printed. Those of several entries name their entry.
func (r *run) lines() io.Writer {
	if r.Lines == nil || !r.whole.several {
		return r.Lines
	}
	return newNamingWriter(r.Lines, r.DB.Database.Name)
}

func (r *run) sinkConfig() (broker.Config, error) {
	cfg := r.DB.Publishing()
	cfg.Route.PositionHeader = cmp.Or(cfg.Route.PositionHeader, event.HeaderPosition)
	if r.stream == nil {
		cfg = r.DB.PublishingRows()
	}
	if r.Lines == nil {
		cfg.Route.Headers = append(cfg.Route.Headers, route.Header{Key: event.HeaderReplay, Value: []byte(r.report.ID)})
	}
	if r.Target.InPlace {
		cfg = delivery.NotingIfPossible(r.DB, cfg, func(err error) { r.warn(err.Error()) })
	} else {
		if reason := config.IllegalTopic(r.DB.Sink, r.Target.Prefix+"x"); reason != "" {
			return cfg, hint.Errorf("choose another --topic-prefix", "%q cannot begin the name of a topic: %s", r.Target.Prefix, reason)
		}
		cfg.Route.TopicPrefix = r.Target.Prefix
		cfg.Like = func(topic string) string { return strings.TrimPrefix(topic, r.Target.Prefix) }
	}
	cfg.Created = func(topic string) { r.Note("created topic " + topic) }
	return cfg, nil
}

const lettersUnknown = "events that are dead letters are replayed too: "

// lettersTimeout limits omitLetters, because events can be printed while the broker is down.
const lettersTimeout = 15 * time.Second

// omitLetters makes a replay that prints its events leave out dead letters, if those can be read.
func (r *run) omitLetters(ctx context.Context, o *publish.Options) {
	if r.DB.Letters == nil || r.probing || r.checking {
		return
	}
	limit := lettersTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	evidence, err := delivery.Open(limited, o.DB, nil)
	if err != nil && ctx.Err() == nil {
		r.warn(lettersUnknown + err.Error())
	}
	r.evidence = evidence
	o.Evidence = evidence
}

// protectConsumers makes the replay leave out dead letters and parked events, and in their own topics also values that are out of date.
func (r *run) protectConsumers(ctx context.Context, o *publish.Options) (err error) {
	if r.checking { // the dead letters may be many, and the turn reads them anew
		return nil
	}
	if r.evidence, err = delivery.Open(ctx, o.DB, nil); err != nil {
		if class, _, _ := wiring.ClassifySink(err); class != sink.Fatal || r.Target.InPlace {
			return err
		}
		r.warn(lettersUnknown + err.Error())
		return nil
	}
	o.Evidence, o.Parked = r.evidence, r.evidence.Keys
	if r.Target.InPlace {
		r.lastValues = &compaction.LastValues{DB: o.DB, Evidence: r.evidence, Say: r.Say, Before: r.checkSlot}
		o.LastValues = r.lastValues
		o.Partial = r.Request.HasEnd() || r.Selection.splitsKeys()
	}
	return nil
}

// checkSlot fails if a replay of rows could send an event that the slot leaves out, or that the bridge may park. The older ones that the slot
// still has would replace it.
func (r *run) checkSlot(ctx context.Context) error {
	if r.stream != nil {
		return nil
	}
	if p, err := halt.Read(ctx, r.DB); err == nil && p.Note != nil {
		return hint.Errorf("`walferry dlq show` says how the bridge can continue", "a compacted topic takes no replay of rows while the bridge is halted before event %s", p.Note.Position)
	}
	return r.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		_, _, err := r.DB.Source().Verify(ctx, conn)
		if _, gap := errors.AsType[*replication.GapError](err); gap {
			return hint.Errorf("run `walferry repair` first", "a compacted topic takes no replay while there is a gap: %v", err)
		}
		return nil // a replay of rows needs neither slot nor checkpoint
	})
}

// leftOut implements publish.Rules.LeftOut. A poison event is skipped if the bridge could not publish it either.
func (r *run) leftOut(ctx context.Context, ev *decode.Event, cause error) error {
	_, poison := errors.AsType[*route.PoisonError](cause)
	_, fromTable := errors.AsType[*table.RowError](cause)
	switch kind := publish.KindOf(&r.DB, cause); {
	case kind == "" && !fromTable:
		return cause
	case kind != state.KindParked && r.end.isUnsent(ev.Position): // no later event may overtake it
		return wal.ErrEnd
	case poison && kind != state.KindParked && kind != route.TooLarge && !r.Target.InPlace: // the prefix may be at fault
		if _, poison = errors.AsType[*route.PoisonError](route.New(r.DB.RouteConfig()).Fill(ctx, &route.Message{}, ev)); !poison {
			return cause
		}
	}
	return nil
}

// count adds an event to the report.
func (r *run) count(ev *decode.Event, s delivery.State) {
	if s == delivery.NeverSent || s.Open() {
		r.report.Unpublished++
	}
	if s != delivery.Delivered {
		return
	}
	topic, _ := r.router.Topic(ev) // it was sent, so it has one
	if r.DryRun {
		r.writes.To(topic)
	}
	place := Place{ev.Position, ev.Committed}
	if r.report.Events == 0 {
		r.report.First = place
	}
	r.report.Last = place
	r.report.Events++
	r.report.Topics[tally.Name(r.report.Topics, topic)]++
}

// flush waits for the acknowledgements, and says what was left out.
func (r *run) flush(ctx context.Context) error {
	for _, line := range r.out.Counts.Lines() {
		r.Note(line)
	}
	switch {
	case r.DryRun && r.Lines == nil:
		r.writes.Notes = r.stream != nil
		return r.writes.Check(ctx, r.DB, r.Note)
	case r.DryRun:
		return nil
	}
	return r.out.Finish(ctx)
}

func (r *run) closeOutput() {
	if r.closed {
		return
	}
	r.closed = true

	if r.out != nil {
		r.out.Close()
	}
	if r.lastValues != nil {
		r.lastValues.Close()
	}
	if r.evidence != nil {
		r.evidence.Close()
	}
}

// counter is the sink of a dry run. It checks that each event could be published, but sends nothing.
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
func (*counter) FlushLinger()                {}
func (*counter) Failed() error               { return nil }
func (*counter) LastAck() time.Time          { return time.Now() }
func (*counter) Close()                      {}
