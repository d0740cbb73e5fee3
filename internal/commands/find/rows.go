package find

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// row is what an outbox row tells of its record.
type row struct {
	partition int32
	key       []byte
	named     delivery.Digest
	identity  delivery.Digest // zero if named is enough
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
		e := &Event{ID: cmp.Or(string(t.Event.ID), r.ID), Table: t.Table(), ignoredBy: former.Pattern(t)}
		if r.byKey && !r.hasKey(router, &t.Event) || !r.add(e) {
			return nil
		}
		if t.Event.ID != nil && !r.byKey {
			r.ID = string(t.Event.ID) // as Postgres spells it
		}
		if m != nil {
			e.Topic, e.row = m.Topic, &row{partition: m.Partition, named: delivery.Named(m), time: m.Time, notBefore: endedAfter(index, t.XID)}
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
		evidence, err = delivery.Open(ctx, o, delivery.StreakOf(o, proof))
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
