// Package find says what has become of the event with an id, or of the events of a key: `walferry find`. It asks the outbox tables,
// the dead letters, the recorded ranges of delivery and the broker. It needs no bridge and changes nothing.
// What it cannot ask becomes a note, not an error.
package find

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish/deadletter"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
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
	seen       *seenLetters     // nil unless the evidence was read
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
		reason := "no row, dead letter or record with this key was found" + r.report.Scope() + r.haltSuffix()
		r.report.Events = []*Event{{State: delivery.Unknown.String(), Reason: reason}}
		r.report.Empty = r.halt == nil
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
		if ms := timeOf([]byte(e.ID)); e.Time.IsZero() && ms != 0 && e.wasFound() {
			e.Time = time.UnixMilli(ms).UTC()
		}
	}
	r.report.Empty = r.halt == nil && r.decided == nil && !slices.ContainsFunc(r.report.Events, (*Event).wasFound)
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
	scan := letters.Scan
	if r.seen.hasAll(r.ID) {
		scan = r.seen.scan
	}
	return scan(ctx, func(l *state.Letter) error {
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
		e.Type = cmp.Or(e.Type, typeOf(opener, l))
		e.Letter = &Letter{l.Position.String(), where, string(l.Kind), l.Reason, l.Time.UTC(), string(l.Outcome)}
		return nil
	})
}

// typeOf returns the type of the first event in a dead letter, or "".
func typeOf(opener *delivery.Opener, l *state.Letter) string {
	for ev := range opener.Events(l) { //nolint:errcheck // an event that is broken has a type too
		if ev != nil {
			return string(ev.Type)
		}
	}
	return ""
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

// row is what an outbox row tells of its record.
type row struct {
	partition int32
	key       []byte
	named     delivery.Digest
	identity  delivery.Digest // zero if named is enough
	table     uint16          // see delivery.Namer.Table
	updated   bool            // its table has updates, so a record with another identity may be its own
	time      time.Time       // the record's, if it is known
	notBefore time.Time       // its transaction had not committed then; may be zero
}

// readRows adds an event for each row with the id.
func (r *run) readRows(ctx context.Context) error {
	o := r.DB
	o.Database.Audit = resend.Audited(o, r.values)
	evidence, proof := r.openEvidence(ctx)
	if evidence != nil {
		defer evidence.Close()
	}
	snapshot, resolved, err := o.OpenTables(ctx)
	if err != nil {
		return err
	}
	defer snapshot.Close(ctx)
	r.resolved = o
	if err := resolved.Skipped(); err != nil {
		r.blind = true
		r.note("a table cannot be read", err)
	}
	var queries []table.Query
	for _, q := range evidence.Classify(resolved.FitQueries()) {
		q, possible, err := r.narrow(ctx, snapshot, q)
		switch {
		case errors.Is(err, table.ErrForbidden):
			r.blind = true
			r.note("a table cannot be read", err)
		case err != nil:
			return err
		case possible:
			queries = append(queries, q)
		}
	}
	updated, err := commands.Updated(ctx, snapshot, queries)
	if err != nil {
		return err
	}
	namer, index := delivery.NewNamer(o), checkpoint.Index(r.values, o.CheckpointKey())
	router := route.New(o.PublishingRows().Route)
	ignoring, former := o.Ignoring(), ignored.FormerIn(o, r.values)
	return commands.ReadMessages(ctx, snapshot, router, ignoring, queries, func(t *table.Row, m *route.Message, _ *table.RowError) (err error) {
		e := &Event{ID: cmp.Or(string(t.Event.ID), r.ID), Table: t.Table(), Type: string(t.Event.Type), ignoredBy: former.Pattern(t)}
		if r.byKey && !r.hasKey(router, &t.Event) || !r.add(e) {
			return nil
		}
		if t.Event.ID != nil && !r.byKey {
			r.ID = string(t.Event.ID) // as Postgres spells it
		}
		if m != nil {
			e.Topic, e.row = m.Topic, &row{partition: m.Partition, named: delivery.Named(m), time: m.Time, notBefore: endedAfter(index, t.XID)}
			e.row.table = delivery.TableOfSource(t.Event.Source)
			e.Time = m.Time.UTC()
			if m.Key != nil {
				e.Key, e.row.key = new(string(m.Key)), append([]byte{}, m.Key...)
			}
			if !t.HasUUID() && !m.Claimed {
				e.row.identity = namer.Identity(m)
				e.row.updated = updated[t.Table()]
			}
		}
		if ignoring.Row(t) {
			e.state = delivery.Ignored
			e.Topic, _ = router.Topic(&t.Event) // it may have no legal name
		}
		if evidence != nil {
			err = r.weigh(ctx, evidence, t, e)
		}
		if err == nil && e.state == delivery.HeldBack {
			e.state, err = r.heldOrWaiting(ctx, proof.Rows.Tables[t.Table()], t)
		}
		return err
	})
}

// weigh sets the state of a row's event by delivery.Decide. It compares the row's period with its totals only if that may end a doubt.
func (r *run) weigh(ctx context.Context, evidence *delivery.Evidence, t *table.Row, e *Event) (err error) {
	if e.state, err = evidence.Row(t); err != nil {
		return err
	}
	facts, err := evidence.Facts(t, delivery.Findings{Totals: resend.Stored(r.resolved, r.values).PeriodStates})
	onlySameID := facts.LeftOut && e.state == delivery.Delivered // as a row that is left out
	inDoubt := delivery.Decide(facts) == delivery.IsUnproven || onlySameID
	totalsMayTell := r.DB.Database.Audit && !facts.MayBeLost
	if err == nil && inDoubt && totalsMayTell {
		facts, err = evidence.Facts(t, delivery.Findings{Totals: r.compare(ctx, t)})
	}
	switch decision := delivery.Decide(facts); {
	case decision == delivery.IsInAlarm && facts.MayBeMissing():
		e.state = delivery.Unknown
		e.inAlarm = true
	case decision == delivery.IsUnproven && e.state == delivery.Delivered:
		e.state = delivery.Unknown
		e.excludable = true
	case facts.LeftOut && e.state == delivery.Delivered: // a settlement covers the transaction that has updated it
		e.state = delivery.LeftOut
	case e.state != delivery.Unknown:
	case facts.OnlySettleReleases():
		e.state = delivery.LeftOut
	case decision == delivery.Done, decision == delivery.IsLeftOut: // judge adds that it may have been ignored
		e.state = delivery.Delivered
	}
	return err
}

// compare returns verdicts that cover a row's period, or nil if no bridge answers soon.
func (r *run) compare(ctx context.Context, t *table.Row) *audit.PeriodStates {
	db := r.resolved
	ages := database.AuditTables(db.Settings, db.Database.Outbox)[t.Event.Source].Around(&t.Event)
	ctx, cancel := context.WithTimeout(ctx, r.Timeout/2)
	defer cancel()
	if r.uncompared || t.Unsent {
		return nil
	}
	var totals resend.Totals
	err := db.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		totals, err = resend.Compare(ctx, db, conn, source.Wait{Command: "find", Timeout: catchUp}, ages)
		return err
	})
	r.uncompared = err != nil
	return totals.PeriodStates
}

// heldOrWaiting asks whether a polled row that is not sent meets progress.where now.
func (r *run) heldOrWaiting(ctx context.Context, t source.TableProof, row *table.Row) (delivery.State, error) {
	s := delivery.HeldBack
	err := r.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		held, err := t.HoldsBack(ctx, conn, row)
		if err == nil && !held {
			s = delivery.Waiting
		}
		return err
	})
	return s, err
}

// catchUp is how long find waits for a running bridge if the broker cannot tell what it has. Checkpoints alone lag.
const catchUp = 3 * time.Second

// openEvidence returns the recorded states and the proof that they rest on. The evidence is nil if they cannot be read.
func (r *run) openEvidence(ctx context.Context) (evidence *delivery.Evidence, proof source.Proof) {
	o := r.DB
	if o.Store != nil && r.values == nil {
		return nil, proof
	}
	values, passed := r.awaitBridge(ctx)
	proof, err := o.Source().ProofAfter(ctx, values, passed)
	if err == nil && !proof.Empty() {
		seen := r.newSeenLetters()
		evidence, err = delivery.OpenVisiting(ctx, o, delivery.StreakOf(o, proof), seen.add)
		if err == nil {
			r.seen = seen
		}
	}
	if err != nil {
		r.note("it cannot be read what the bridge has passed", err)
	}
	return evidence, proof
}

// awaitBridge returns the arguments of source.Source.ProofAfter. It waits only if the broker cannot be read back, and the bridge can continue.
func (r *run) awaitBridge(ctx context.Context) (values state.Values, passed string) {
	o, values := r.DB, r.values
	if _, readable := o.Broker.(broker.Readable); readable || r.halt != nil || state.PauseOf(values, o.CheckpointKey()) != nil {
		return values, ""
	}
	_ = o.PG.With(ctx, func(conn *pgx.Conn) error { // if the bridge does not get there, the checkpoint tells
		now, _, err := o.Source().Verify(ctx, conn)
		if err == nil {
			err = o.Source().Await(ctx, conn, now, source.Wait{Command: "find", Timeout: catchUp})
		}
		if err != nil {
			return err
		}
		_, later, err := o.Source().Verify(ctx, conn) // somebody other than the bridge may have advanced the slot
		if err == nil {
			values, passed = later, now.Snapshot
		}
		return err
	})
	return values, passed
}

// endedAfter returns the time of the last checkpoint at which a transaction had not ended, or zero if none tells.
func endedAfter(index []checkpoint.Entry, xid uint64) (at time.Time) {
	for _, e := range index {
		if _, next, ok := table.SnapshotLimits(e.Snapshot); ok && next <= xid {
			at = e.Time
		}
	}
	return at
}

var uuid = regexp.MustCompile(`(?i)\b([0-9a-f]{8})-([0-9a-f]{4})-([0-9a-f])[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}\b`)

// timeOf returns the time in a UUIDv7, in Unix milliseconds, and 0 for any other id. A format may have put the id in quotes.
func timeOf(id []byte) int64 {
	m := uuid.FindSubmatch(id)
	if m == nil || m[3][0] != '7' {
		return 0
	}
	ms, _ := strconv.ParseInt(string(m[1])+string(m[2]), 16, 64) // it has twelve hex digits
	return ms
}

// obstacle says why the bridge may never get an event that it has not passed, or returns "". The recorded ranges do not know that the slot
// is gone, or that the publication has changed.
func (r *run) obstacle(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	o := r.DB
	err := o.PG.With(ctx, func(conn *pgx.Conn) error {
		if _, err := o.Resolve(ctx, conn); err != nil {
			return err
		}
		_, _, err := o.Source().Verify(ctx, conn)
		return err
	})
	_, gap := errors.AsType[*replication.GapError](err)
	_, lost := errors.AsType[*replication.SlotLostError](err)
	switch {
	case err == nil, errors.Is(err, state.ErrNone):
		return ""
	case gap, lost:
		return "there is a gap, so it may never come without `walferry repair`: " + err.Error()
	}
	if e, ok := errors.AsType[source.Classified](err); ok {
		if class, hint := e.Class(); class == source.Gap {
			return "there is a gap: " + e.Error() + " (hint: " + hint + ")"
		}
	}
	return "the bridge may never get it: " + withHint(err)
}

// acceptedGap returns advice if a gap was accepted and is not known to be recovered, or else "".
func (r *run) acceptedGap() string {
	if len(source.OpenGaps(r.values, r.DB.CheckpointKey())) > 0 {
		return "a gap was accepted: `walferry repair` publishes its rows"
	}
	return ""
}

// notePoison keeps what the bridge has halted at. A halt is over once a person has decided about its event.
func (r *run) notePoison(p *halt.Poisoned) {
	r.halt = p.Note
	for _, n := range p.Decided {
		if p.Note != nil && n.Position == p.Note.Position {
			r.halt, r.decided = nil, p.Note
		}
	}
}

// names reports whether a note, which may be nil, is about e.
func (r *run) names(n *halt.PoisonNote, e *Event) bool {
	return n != nil && e.Letter == nil && table.SameID(n.ID, r.ID) && (e.Table == "" || e.Table == n.Where)
}

func (r *run) whyWaiting(e *Event) string {
	var why []string
	switch {
	case r.names(r.decided, e):
		why = append(why, "after `walferry dlq add`, it becomes a dead letter as soon as the bridge continues")
	case r.halt != nil && r.halt.Unproven:
		why = append(why, "publishing keeps failing at event "+r.halt.Position+": see `walferry dlq show`")
	case r.names(r.halt, e):
		why = append(why, "the bridge has halted at this event, "+r.halt.Position+": "+r.halt.Reason+"; `walferry dlq show` says how it can continue")
	case r.halt != nil:
		why = append(why, "the bridge has halted before event "+r.halt.Position+": `walferry dlq show` says why")
	}
	if pause := state.PauseOf(r.values, r.DB.CheckpointKey()); pause != nil {
		why = append(why, "the bridge is "+pause.String()+": "+pause.Hint())
	}
	if why == nil {
		return "no checkpoint covers it yet: `walferry status` says what the bridge does"
	}
	return strings.Join(why, "; ")
}

// haltSuffix continues the reason of an event of which nothing was found.
func (r *run) haltSuffix() string {
	if r.halt == nil {
		return ""
	}
	return "; it may be waiting, because the bridge has halted before event " + r.halt.Position + ": `walferry dlq show` says why"
}

// narrow restricts a query to the rows that are looked for. See table.Snapshot.WithID.
func (r *run) narrow(ctx context.Context, s *table.Snapshot, q table.Query) (_ table.Query, possible bool, _ error) {
	if r.byKey {
		q, err := table.WithKey(ctx, s, q, r.Key)
		return q, true, err
	}
	return s.WithID(ctx, q, r.ID)
}

// hasKey reports whether ev has the key, and is not for another topic than those asked for.
func (r *run) hasKey(router *route.Router, ev *decode.Event) bool {
	if key, _ := router.Key(ev); key == nil || !bytes.Equal(key, r.Key) {
		return false
	}
	topic, err := router.Topic(ev)
	return err != nil || len(r.Topics) == 0 || route.Allows(r.Topics, topic)
}

func (r *run) wantsLetter(opener *delivery.Opener, router *route.Router, l *state.Letter) bool {
	if !r.byKey {
		return deadletter.HasID(l, r.ID)
	}
	for ev := range opener.Events(l) { //nolint:errcheck // an event that is broken has a key too
		if ev != nil && r.hasKey(router, ev) {
			return true
		}
	}
	return false
}

// makeRoom removes the oldest event of the same origin as e, if the report has enough of them: rows, records without a row, or dead letters.
func (r *run) makeRoom(e *Event) {
	var alike []int
	for i, other := range r.report.Events {
		if (other.Table == "") == (e.Table == "") && (e.Table != "" || (other.Letter == nil) == (len(e.Records) > 0)) {
			alike = append(alike, i)
		}
	}
	if len(alike) == maxEvents {
		r.note("the key has more events", errors.New("only the latest are shown"))
		r.report.Events = slices.Delete(r.report.Events, alike[0], alike[0]+1)
	}
}

// readKey adds the records of the key to their events. Those without a row become events, which are listed first, because old rows are deleted first.
func (r *run) readKey(ctx context.Context) {
	name := r.DB.Broker.Traits().Name
	if _, ok := r.DB.Broker.(broker.Readable); !ok {
		r.note("events without a row are not shown", errors.New(name+" cannot be read back"))
		return
	}
	known := len(r.report.Events)
	if err := newSearch(r, &Event{}).scanKey(ctx); err != nil {
		r.note(name+" cannot be read", err)
	}
	r.report.Events = slices.Concat(r.report.Events[known:], r.report.Events[:known])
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
