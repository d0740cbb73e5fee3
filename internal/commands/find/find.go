// Package find says what has become of the event with an id, or of the events of a key: `walferry find`. It asks the outbox tables,
// the dead letters, the recorded ranges of delivery and the broker. It needs no bridge and changes nothing.
// What it cannot ask becomes a note, not an error.
package find

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish/deadletter"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Options say what to find.
type Options struct {
	DB database.DB
	ID string // if it is empty, the events of Key are found
	// Databases has those of the configuration that may publish to the same broker, and so share a topic.
	Databases []database.DB
	// Topics, Key and Since narrow the search where no row tells them. Each may be empty.
	Topics []string
	Key    []byte
	Since  time.Time
	// All reads every record, and so also finds duplicates.
	All     bool
	Timeout time.Duration // for each server
}

// maxEvents limits the rows and dead letters of a Report.
const maxEvents = 20

type run struct {
	Options
	report     Report
	values     state.Values     // nil if there is no store, or it cannot be read
	halt       *halt.PoisonNote // nil unless the bridge has halted
	decided    *halt.PoisonNote // the event of a halt that `walferry dlq add` has ended
	neighbours map[string]*run  // see neighbour
	byKey      bool             // no id was given; Options.ID is then that of the event at hand
	resolved   database.DB      // with the tables of its patterns
	uncompared bool             // a comparison with the totals has failed
	blind      bool             // an outbox table could not be read
	storeFails bool             // the store could not be read
}

// Run finds an event. It fails only if ctx ends.
func Run(ctx context.Context, o Options) (*Report, error) {
	r := &run{Options: o, report: Report{Database: o.DB.Database.Name, ID: o.ID}, byKey: o.ID == "", neighbours: map[string]*run{}}
	r.try(ctx, "the checkpoint cannot be read", r.readState)
	r.blind = !r.try(ctx, "the outbox tables cannot be read", func(ctx context.Context) error {
		return table.Retry(func() error { return r.readRows(ctx) })
	}) || r.blind
	if r.values != nil || o.DB.Store == nil {
		r.try(ctx, "the dead letters cannot be read", r.readLetters)
	}
	if r.byKey {
		r.readKey(ctx)
	}
	if r.byKey && len(r.report.Events) == 0 {
		r.report.Events = []*Event{{State: delivery.Unknown.String(), Reason: "no row, dead letter or record with this key was found" + r.haltSuffix()}}
		return &r.report, context.Cause(ctx)
	}
	if len(r.report.Events) == 0 {
		r.report.Events = []*Event{{}}
	}
	for _, e := range r.report.Events {
		e.ID = cmp.Or(e.ID, r.ID)
		r.ID = e.ID
		var found outcome
		mayBeSent := !e.state.Withheld() || e.state == delivery.Ignored // before ignore.topics had its topic
		if r.names(r.halt, e) || r.names(r.decided, e) {
			e.state = delivery.Waiting
		} else if mayBeSent && len(e.Records) == 0 {
			found = r.look(ctx, e)
		}
		r.judge(ctx, e, found)
		e.State = e.state.String()
	}
	return &r.report, context.Cause(ctx)
}

// try runs a step within the timeout. If it fails, that becomes a note.
func (r *run) try(ctx context.Context, failure string, step func(context.Context) error) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	err := step(ctx)
	if err != nil {
		r.note(failure, err)
	}
	return err == nil
}

func (r *run) note(failure string, err error) {
	if text := failure + ": " + withHint(err); !slices.Contains(r.report.Notes, text) {
		r.report.Notes = append(r.report.Notes, text)
	}
}

func withHint(err error) string {
	if e, ok := errors.AsType[*hint.Error](err); ok && e.Hint != "" {
		return err.Error() + " (hint: " + e.Hint + ")"
	}
	return err.Error()
}

func (r *run) readState(ctx context.Context) error {
	store := r.DB.Store
	if store == nil {
		return nil
	}
	values, err := store.Read(ctx)
	if err != nil {
		r.storeFails = true
		return err
	}
	r.values, r.DB = values, r.DB.Remember(values)
	p, err := halt.Read(ctx, r.DB)
	if err == nil {
		r.notePoison(p)
	}
	return err
}

// readLetters adds each dead letter with the id to the event of its row, or as an event of its own.
func (r *run) readLetters(ctx context.Context) error {
	letters := r.DB.Letters
	if letters == nil {
		return nil
	}
	opener, router := delivery.NewOpener(r.DB), route.New(r.DB.RouteConfig())
	return letters.Scan(ctx, func(l *state.Letter) error {
		if !r.wantsLetter(opener, router, l) {
			return nil
		}
		where, e := opener.Where(l), &Event{ID: cmp.Or(r.ID, l.ID), state: delivery.StateOf(l)}
		ofRow := func(e *Event) bool { return e.Table == where && e.Letter == nil && deadletter.HasID(l, e.ID) }
		if i := slices.IndexFunc(r.report.Events, ofRow); i >= 0 {
			e, r.report.Events[i].state = r.report.Events[i], cmp.Or(r.report.Events[i].state, e.state)
		} else if !r.add(e) {
			return nil
		}
		e.Letter = &Letter{l.Position.String(), where, string(l.Kind), l.Reason, l.Time.UTC(), string(l.Outcome)}
		return nil
	})
}

// add adds an event to the report, unless that is full.
func (r *run) add(e *Event) bool {
	if !r.byKey && len(r.report.Events) == maxEvents {
		r.note("the id is not unique", fmt.Errorf("only %d of its events are shown", maxEvents))
		return false
	}
	if r.byKey {
		r.makeRoom(e)
	}
	r.report.Events = append(r.report.Events, e)
	return true
}

// look searches the broker for the records of e.
func (r *run) look(ctx context.Context, e *Event) (found outcome) {
	b := r.DB.Broker
	if _, ok := b.(broker.Readable); !ok {
		return outcome{why: b.Traits().Name + " cannot be read back"}
	}
	s := newSearch(r, e)
	if err := s.find(ctx); err != nil {
		r.note(b.Traits().Name+" cannot be read", err)
		return outcome{why: "the broker could not be read"}
	}
	return s.outcome()
}

// judge weighs what the search has found against the recorded state.
func (r *run) judge(ctx context.Context, e *Event, found outcome) {
	switch {
	case len(e.Records) > 0:
		e.state = delivery.Delivered
	case e.state == delivery.Parked:
		e.Reason = "it waits behind a dead letter of its key: `walferry dlq list` shows that one"
	case e.state == delivery.DeadLetter:
		e.Reason = "`walferry dlq retry` publishes it once the cause is corrected"
	case e.state == delivery.HeldBack:
		e.Reason = "polling publishes the row when it meets progress.where"
	case e.state == delivery.Ignored:
		e.Reason = ignored.Why + ", so it is not sent, unless that was before the entry was added"
	case e.state.Withheld():
	case e.state == delivery.Waiting:
		if e.Reason = r.obstacle(ctx); e.Reason != "" {
			e.state = delivery.Unknown
		} else {
			e.Reason = r.whyWaiting(e)
		}
	case e.excludable:
		e.Reason = "the bridge has passed its row, but the audit has not verified it, and " + found.why + "; " + delivery.WhyExcludable
	case e.inAlarm:
		e.Reason = "the audit has found unsent rows in its period, and " + found.why + ": " + audit.RepairHint
	case e.state == delivery.Delivered && e.ignoredBy != "":
		e.state = delivery.Unknown
		e.Reason = fmt.Sprintf("it may have been ignored while ignore.topics had %s, and %s: %s", e.ignoredBy, found.why, ignored.HowToSend)
	case e.state == delivery.Delivered && found.absent:
		e.state, e.Reason = delivery.Unknown, "the broker has acknowledged it, but "+found.why+": `walferry repair` publishes it if the broker has lost it"
	case e.state == delivery.Delivered:
		e.Reason = "the broker has acknowledged it, but its place is unknown: " + found.why
	case e.Table != "" && r.storeFails:
		e.Reason = instance.StoreName(r.DB) + " is not available, so it is not known whether the bridge has passed its row, and " + found.why +
			": `walferry status` says what the bridge does"
	case e.Table != "":
		e.Reason = "its row is in the table, but walferry has no record of passing it, and " + found.why
		if gap := cmp.Or(r.obstacle(ctx), r.acceptedGap()); gap != "" {
			e.Reason += "; " + gap
		}
	case r.blind:
		e.Reason = "its row could not be looked for, and " + found.why + r.haltSuffix()
	default:
		e.Reason = "no outbox table has a committed row with this id, and " + found.why + r.haltSuffix()
	}
}
