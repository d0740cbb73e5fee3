// Package publish decides whether an event may be sent, and sends it. Every event passes a Publisher: those of the bridge, of both kinds of replay,
// of recover, reconcile --repair, dlq retry and shadow. The bridge brings its own Output, and the others use a Command.
package publish

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/tracing"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// Output sends what a Publisher has decided on.
type Output interface {
	// Send and SendLetter are sink.Sink.Publish, without the callback. Send gives its event to the sink that Publisher.Traced returns.
	Send(ctx context.Context, ev *decode.Event, at time.Time) error
	SendLetter(ctx context.Context, l *state.Letter, at time.Time) error
	// Ignore gets an event that ignore.topics leaves out.
	Ignore(ctx context.Context, ev *decode.Event, at time.Time) error
	// AwaitAcks returns when no event that was sent can fail any more without the later ones.
	AwaitAcks(ctx context.Context) error
	// Failed is sink.Sink.Failed.
	Failed() error
}

// Rules say what a Publisher does with an event that it must not send. Either Save or LeftOut is set.
type Rules struct {
	// Parked has the keys that wait for a dead letter. It may be nil. The Publisher adds to it.
	Parked delivery.ParkedKeys
	// LastValues keeps an old event from replacing a newer one in a compacted topic. It is nil if each event is the newest of its key.
	LastValues *compaction.LastValues

	// Save completes the dead letter of the current event with its original bytes. It returns false if they were not kept.
	Save func(l *state.Letter) bool
	// Oversized, if not nil, reports whether the current event is too large for a dead letter.
	Oversized func(event.Position) bool
	// StoreFailed, if not nil, is called if the dead letter of an event in flight cannot be stored. Any goroutine may call it.
	StoreFailed func(*state.Letter, error)
	// Decided, if not nil, reports whether a person wants a dead letter of an event, whatever on_poison says. Any goroutine may call it.
	Decided func(cause error, committed time.Time) bool

	// LeftOut is for callers that make no dead letters. It gets each error of an event, and returns nil to continue without that event.
	LeftOut func(ctx context.Context, ev *decode.Event, cause error) error
	// Partial says that later events of a key may not follow. A key that has vanished from a compacted topic is then not brought back.
	Partial bool

	Spans Spans
}

// Counts says how many events a Publisher has left in each state. Delivered counts those that it has sent.
type Counts [delivery.Ignored + 1]int64

// Publisher applies ignore.topics, on_poison, park_keys and the state of an event. It is not safe for concurrent use.
type Publisher struct {
	Rules
	// Counts has the result of each call of Publish that has succeeded. The events need not be acknowledged yet.
	Counts Counts

	db  *database.DB
	out Output
	// sources has the options of each table and message prefix, indexed by decode.Event.Source.
	sources []*config.Routing
	// router finds the topic and the key of an event. Unlike the sink's router, it adds no topic prefix.
	router *route.Router
	// opener finds the keys in a dead letter.
	opener *delivery.Opener
	// ignoring matches events with ignore.topics.
	ignoring *database.Ignoring
	// halting has the key of each event that a command has left out, and before which the bridge will halt. The later events of such a key
	// are left to the bridge, which sends them in order.
	halting delivery.ParkedKeys
	// message is a buffer for superseded. Its content means nothing between two calls.
	message route.Message

	// begun is true from the first event on. Spans must be set before that.
	begun bool
	// tracer is nil before that, and if traces are off.
	tracer *tracer

	// parker is true if the sink is the broker.Parker of a bridge. The sink then stores the letters of parked events.
	parker bool
	// parking is true only while sendParked gives such an event to the sink.
	parking bool
}

// New returns a Publisher for the events of a database.
func New(db database.DB, out Output, rules Rules) *Publisher {
	if rules.Parked == nil {
		rules.Parked = delivery.ParkedKeys{}
	}
	return &Publisher{
		Rules:    rules,
		db:       &db,
		out:      out,
		halting:  delivery.ParkedKeys{},
		sources:  db.Database.Sources(),
		router:   route.New(db.RouteConfig()),
		opener:   delivery.NewOpener(db),
		ignoring: db.Ignoring(),
	}
}

// Item is an event on its way to a Publisher.
type Item struct {
	Event  *decode.Event
	At     time.Time      // when it was received
	Known  delivery.State // what has become of it so far
	Orphan bool           // later events of its key may have no rows, so a key that has vanished from a compacted topic is not brought back
	// Broken, if not nil, says why it cannot be published. Event then has the values that could be read.
	Broken error
}

// Publish sends an event, makes a dead letter of it, or leaves it out. It returns the state that the event has once that is acknowledged. After an
// error, nothing more may be published.
func (p *Publisher) Publish(ctx context.Context, it *Item) (s delivery.State, err error) {
	if p.ignoring.Event(it.Event, it.Broken) { // first, so that it is neither poison nor parked, and parks nothing
		p.Counts[delivery.Ignored]++
		return delivery.Ignored, p.out.Ignore(ctx, it.Event, it.At)
	}
	sampled := p.trace(ctx, it)
	s, err = p.send(ctx, it)
	if sampled {
		p.tracer.unsent(s, err)
	}
	if err != nil {
		if s, err = p.reject(ctx, it, err); err != nil {
			return s, err
		}
	}
	p.Counts[s]++
	return s, nil
}

func (p *Publisher) send(ctx context.Context, it *Item) (delivery.State, error) {
	if it.Broken != nil {
		return delivery.NeverSent, it.Broken
	}
	if it.Known != delivery.Delivered && p.isParked(it.Event) {
		return delivery.Parked, p.sendParked(ctx, it)
	}
	if it.Known == delivery.Waiting && p.followsHalt(it.Event) {
		return delivery.Waiting, nil
	}
	if p.LastValues != nil {
		if older, err := p.superseded(ctx, it); older || err != nil {
			return delivery.Superseded, err
		}
	}
	return delivery.Delivered, p.out.Send(ctx, it.Event, it.At)
}

const whyParked = "an earlier event with its key is a dead letter"

// isParked reports whether ev has to wait for the dead letter of an earlier event with its key.
func (p *Publisher) isParked(ev *decode.Event) bool {
	return len(p.Parked) > 0 && p.sources[ev.Source].ParkKeys && p.Parked.Has(delivery.KeyOf(p.router, ev), delivery.SinceEvent(ev))
}

// followsHalt reports whether the bridge will halt before an earlier event with the key of ev.
func (p *Publisher) followsHalt(ev *decode.Event) bool {
	return len(p.halting) > 0 && p.halting.Has(delivery.KeyOf(p.router, ev), delivery.SinceEvent(ev))
}

// KindUndecided is the kind of the error for an event that may be older than the value of its key in a compacted topic.
const KindUndecided route.Kind = "undecided"

// superseded reports whether the event would replace a newer value in a compacted topic.
func (p *Publisher) superseded(ctx context.Context, it *Item) (bool, error) {
	topic, err := p.router.Topic(it.Event)
	if err != nil {
		return false, err
	}
	if compacts, err := p.LastValues.Compacts(ctx, topic); !compacts {
		return false, err
	}
	if err := p.router.Fill(ctx, &p.message, it.Event); err != nil {
		return false, err
	}
	recency, err := p.LastValues.Judge(ctx, it.Event, &p.message, it.Known)
	held := it.Known.Open() && p.sources[it.Event.Source].ParkKeys // so no later event was sent
	laterMayBeMissing := p.Partial || (it.Orphan && !held)
	orderIsKnown := held && it.Event.Position.InWAL()
	switch {
	case err != nil:
	case recency == compaction.Undecided && !held, recency == compaction.Vanished && laterMayBeMissing:
		err = &route.PoisonError{EventRef: route.Ref(it.Event, topic), Kind: KindUndecided, Reason: "its topic is compacted, and its key may have a newer value there"}
	case recency == compaction.Unordered && !orderIsKnown:
		err = &route.PoisonError{EventRef: route.Ref(it.Event, topic), Kind: KindUndecided, Reason: p.LastValues.WhyUnordered(topic)}
	}
	return recency == compaction.Older, err
}

// reject handles an event that was not sent because of cause.
func (p *Publisher) reject(ctx context.Context, it *Item, cause error) (delivery.State, error) {
	ev := it.Event
	kind := KindOf(p.db, cause)
	s := delivery.DeadLetter
	if kind == state.KindParked {
		s = delivery.Parked
	}
	byPolicy := Diverts(p.sources[ev.Source], kind) && !needsDecision(cause)
	switch {
	case p.out.Failed() != nil:
		return s, cause
	case p.LeftOut != nil:
		return p.leaveOut(ctx, it, cause)
	case !byPolicy && !p.isDecided(cause, ev.Committed):
		if p.Oversized != nil && p.Oversized(ev.Position) {
			return s, &UnsavedError{error: cause}
		}
		return s, cause
	}
	l := p.letterOf(ev)
	l.Kind = kind
	l.Reason = Why(cause)
	l.Column = ColumnOf(cause)
	if !p.Save(l) {
		return s, &UnsavedError{error: cause}
	}
	if err := p.park(ctx, l, ev); err != nil {
		return s, err
	}
	return s, p.out.SendLetter(ctx, l, it.At)
}

// isDecided reports whether a person wants a dead letter of the event that has caused an error. Any goroutine may call it.
func (p *Publisher) isDecided(cause error, committed time.Time) bool {
	return p.Decided != nil && p.Decided(cause, committed)
}

// letterOf returns the dead letter of ev, without its bytes and its reason.
func (p *Publisher) letterOf(ev *decode.Event) *state.Letter {
	l := &state.Letter{Position: ev.Position, XID: ev.XID, Committed: ev.Committed, ID: string(ev.ID)}
	if p.sources[ev.Source].ParkKeys && ev.AggregateID != nil {
		l.KeyHash = state.Hash(ev.AggregateID)
	}
	return l
}

func (p *Publisher) leaveOut(ctx context.Context, it *Item, cause error) (delivery.State, error) {
	err := p.LeftOut(ctx, it.Event, cause)
	switch KindOf(p.db, cause) {
	case state.KindParked:
		return delivery.Parked, err
	case KindUndecided:
		return delivery.Unknown, err
	}
	if it.Known == delivery.Waiting { // the bridge will park its key, or halt
		p.hold(it.Event)
		if p.LastValues != nil && !Diverts(p.sources[it.Event.Source], KindOf(p.db, cause)) {
			p.halting.Add(delivery.KeyOf(p.router, it.Event), delivery.Since{})
		}
	}
	return delivery.NeverSent, err
}

// hold parks the key of ev for all events that follow, if its source has park_keys.
func (p *Publisher) hold(ev *decode.Event) {
	if p.sources[ev.Source].ParkKeys {
		p.Parked.Add(delivery.KeyOf(p.router, ev), delivery.Since{})
	}
}

// park makes later events with the keys of l follow it, if its source has park_keys. ev is its first event.
func (p *Publisher) park(ctx context.Context, l *state.Letter, ev *decode.Event) error {
	from := delivery.SinceEvent(ev)
	if !ev.Position.InWAL() { // the rows that follow are later, whatever their transaction IDs are
		from = delivery.Since{}
	}
	for key := range p.opener.Keys(l) {
		if p.Parked.Has(key, from) {
			continue
		}
		if len(p.Parked) >= delivery.MaxParked {
			return tooManyParked(l)
		}
		// If the brokers reject an earlier event of the key, that one must be the first dead letter.
		if err := p.out.AwaitAcks(ctx); err != nil {
			return err
		}
		p.Parked.Add(key, from)
	}
	return nil
}

func tooManyParked(l *state.Letter) error {
	return hint.Errorf("correct what makes the dead letters, run `walferry dlq retry`, and start walferry while that waits; or turn park_keys off",
		"event %s would park more than %d keys", l.Position, delivery.MaxParked)
}

// AllowLateLetters lets s make dead letters of events in flight, if it is a broker.Refuser. stored is called serially for each, before its
// event is done.
func (p *Publisher) AllowLateLetters(s sink.Sink, stored func(*state.Letter)) {
	refuser, ok := s.(broker.Refuser)
	if !ok || p.LeftOut != nil || p.db.Letters == nil {
		return
	}
	writer := p.db.Letters.Writer()
	storer, ok := writer.(state.LetterStorer)
	if !ok {
		writer.Close()
		return
	}
	_, parker := s.(broker.Parker)
	_, command := p.out.(*direct) // its rows may move the place from which a key is parked
	p.parker = parker && !command
	refuser.UseFallbacks(&lateLetters{p: p, writer: storer, stored: stored, room: delivery.MaxParked - len(p.Parked)})
}

// sendParked has a broker.Parker store the letter of a parked event. If that is not possible, it returns the cause for an ordinary dead letter.
func (p *Publisher) sendParked(ctx context.Context, it *Item) error {
	if p.parker {
		p.parking = true
		err := p.out.Send(ctx, it.Event, it.At)
		p.parking = false
		eventIsRejected := err != nil && p.out.Failed() == nil && KindOf(p.db, err) != ""
		if !eventIsRejected {
			return err
		}
	}
	return &route.PoisonError{EventRef: route.Ref(it.Event, ""), Kind: state.KindParked, Reason: whyParked}
}

// trace starts the spans of an event, and reports whether it has any.
func (p *Publisher) trace(ctx context.Context, it *Item) bool {
	if !p.begun {
		if p.db.Tracer != nil && !p.Spans.None {
			p.tracer = newTracer(*p.db)
		}
		p.begun = true
	}
	t := p.tracer
	ev := it.Event
	if t == nil || it.Broken != nil || !t.maySample(ev) {
		return false
	}
	t.message.Headers = t.message.Headers[:0]
	t.bare = *ev
	t.bare.Payload = nil
	t.bare.Omitted = 0
	t.bare.PayloadOmitted = 0
	_ = t.headers.Fill(ctx, &t.message, &t.bare) // the sink will report the error, and the headers up to it count
	e := tracing.Event{System: t.system, Database: t.db.Database.Name, ID: ev.ID, Position: ev.Position}
	if topic, err := p.router.Topic(ev); err == nil {
		e.Topic = p.Spans.TopicPrefix + topic
	}
	if ev.Layout.Table != "" {
		e.Source = ev.Layout.Schema + "." + ev.Layout.Table
	}
	if !p.Spans.Copies {
		e.Committed = ev.Committed
	}
	t.span = t.spans.Begin(t.header("traceparent"), t.header("tracestate"), e)
	return t.span != nil
}

// Traced returns the sink to which an Output gives the current event. That is s, unless the event is sampled.
func (p *Publisher) Traced(s sink.Sink) sink.Sink {
	if p.tracer == nil || p.tracer.span == nil {
		return s
	}
	p.tracer.Sink = s
	return p.tracer
}

// Lines tells a person what has become of the events that were not sent.
func (c *Counts) Lines() (lines []string) {
	say := func(n int64, text string) {
		if n > 0 {
			lines = append(lines, plural.Sprintf("%d event{|s} "+text, n))
		}
	}
	say(c[delivery.DeadLetter], "{is a dead letter|are dead letters}: `walferry dlq list` says why, and `walferry dlq retry` publishes {it|them}")
	say(c[delivery.Parked], "wait{s|} for a dead letter with {its|their} key")
	say(c[delivery.Waiting], "{is|are} left to the bridge, which halts before an earlier event of {its|their} key")
	say(c[delivery.HeldBack], "{is|are} left to polling, which publishes {it when it meets|them when they meet} progress.where")
	say(c[delivery.LeftOut], "{is|are} left out, because {its row has|their rows have} a status that is neither pending nor sent")
	say(c[delivery.Ignored], "{is|are} ignored, because {its topic matches|their topics match} ignore.topics")
	say(c[delivery.Discarded], "{is|are} left out, because {its dead letter was|their dead letters were} discarded")
	say(c[delivery.Superseded], "{is|are} left out as superseded: {its|their} topic is compacted, and a later event of {its|their} key was delivered")
	say(c[delivery.Unknown], "{is|are} left out, because {its|their} topic is compacted, and may have had a later event of {its|their} key")
	return lines
}
