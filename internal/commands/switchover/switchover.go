// Package switchover takes a database from polling to a replication slot, while services write:
// `walferry switch-to-wal`.
//
// A new slot exports a snapshot, which sees exactly the transactions that the slot does not send. That is the cutover:
// the command publishes the rows that are pending there, and the slot sends all later ones.
//
// Its traps:
//   - A poller that runs after the snapshot would publish rows of the slot. So the command holds the lease from before the snapshot.
//   - A poller that loses its lease has not stored what it has published. So it is asked to hand the lease over.
//   - A slot cannot decode WAL that is older than its publication. So the publication comes first.
//   - The slot sends what the command itself writes after the cutover. So a switch that succeeds marks no row.
//   - The snapshot ends with the process. So the slot is temporary until the last step, and a second run takes a new one.
//   - Dead letters and decisions are stored under the name of the slot. So the slot gets the name that polling has
//     used, config.Database.StateName.
package switchover

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Options say which polled database is switched. If Admin is set, that role creates the publication, and lets
// walferry's role replicate.
type Options struct {
	DB          database.DB
	Publication string
	// WithoutFailover is config.Database.SlotWithoutFailover, which a polled database cannot have.
	WithoutFailover bool
	DryRun          bool          // check and count, and change nothing
	Timeout         time.Duration // limits each wait for pollers, locks, open transactions and acknowledgements
	Say             func(string)  // gets each line for the user
}

// switchover is one call of Run. It has only what all steps share. The steps return everything else.
type switchover struct {
	// Options has the configuration before the switch, and wal the configuration after it.
	Options
	wal database.DB

	// polled reads and writes what polling has stored. Its Inspect completes the description of its tables.
	polled *poll.Database

	// conn holds the advisory lock that excludes other switches and repairs, and writes the progress of polling.
	conn *pgx.Conn

	// server identifies the server that conn has reached.
	server replication.Server
}

// progress is what polling has stored. A poller may change it until the command has taken the lease.
type progress struct {
	// record is the row of the database in walferry_poll.pollers.
	record poll.Record

	// values are the values in the store.
	values state.Values
}

// fenced reports whether a switch has ended polling. That switch may have failed before it created the slot.
func (p *progress) fenced() bool { return p.record.Switched != "" }

// Run switches the database, and returns the Cutover. If it is killed, run it again. Its errors are *bridge.Error.
//
// Until polling is fenced, the only change is that rows are published. Pollers then continue by themselves. From the
// fence until the slot exists, nobody publishes, and the progress of polling still says which rows are pending.
func Run(ctx context.Context, o Options) (*Cutover, error) {
	s, err := open(ctx, o)
	if err != nil {
		return nil, bridge.Explain(o.DB.Database.Name, err)
	}
	defer s.close(ctx)
	cutover, err := s.run(ctx)
	return cutover, bridge.Explain(o.DB.Database.Name, err)
}

func (s *switchover) run(ctx context.Context) (*Cutover, error) {
	before, err := s.readProgress(ctx)
	if err != nil {
		return nil, err
	}
	if cutover, err := s.finished(ctx, before); cutover != nil || err != nil {
		return cutover, err
	}
	if err := s.checkPossible(ctx, before); err != nil {
		return nil, err
	}
	if s.DryRun {
		return s.cutover(0, ""), s.rehearse(ctx, before)
	}
	creator, err := s.prepare(ctx)
	if err != nil {
		return nil, err
	}
	defer creator.Close(ctx)
	lease, final, err := s.takeLease(ctx, before.fenced())
	if err != nil {
		return nil, s.abandon(ctx, lease, err)
	}
	cutover, err := s.replacePolling(ctx, lease, final, creator)
	if err != nil {
		return nil, s.abandon(ctx, lease, err)
	}
	// The slot comes last, because a slot without its checkpoint would look like a gap.
	if err := creator.Persist(ctx, cutover.Slot); err != nil {
		return nil, s.abandon(ctx, lease, err)
	}
	s.Say("created slot " + cutover.Slot)
	return cutover, nil
}

func (s *switchover) tell(format string, args ...any) { s.Say(plural.Sprintf(format, args...)) }

// open connects to Postgres, checks the server, and excludes other switches and repairs.
func open(ctx context.Context, o Options) (*switchover, error) {
	after := o.DB
	after.Database.Slot = o.DB.Database.StateName()
	after.Database.Publication = o.Publication
	after.Database.Source = config.SourceWAL
	cfg, err := after.PG.Target(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := cfg.Connect(ctx, pg.Session) // unlike polling, the switch does not work through a pooler
	if pooler, ok := errors.AsType[*hint.Error](err); ok {
		return nil, hint.Errorf("in dsn, "+pooler.Hint+". A running walferry need not be restarted for that",
			"a slot needs a direct connection: %s", pooler.Reason)
	}
	if err != nil {
		return nil, err
	}
	s := &switchover{Options: o, wal: after, polled: poll.New(o.DB), conn: conn}
	if s.server, err = replication.ReadServer(ctx, conn); err == nil {
		err = commands.Lock(ctx, conn, after.Database.Slot)
	}
	if err != nil {
		s.close(ctx)
		return nil, err
	}
	return s, nil
}

func (s *switchover) readProgress(ctx context.Context) (*progress, error) {
	values, err := s.polled.Values(ctx)
	if err != nil {
		return nil, err
	}
	record, err := s.polled.Entry.Read(ctx, s.conn)
	return &progress{record: record, values: values}, err
}

// prepare does all that can be done while the pollers run. It returns the connection that will create the slot.
func (s *switchover) prepare(ctx context.Context) (*replication.SlotCreator, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	if err := setup.BeforeSlot(ctx, s.wal, s.Say); err != nil {
		return nil, err
	}
	if _, err := replication.ProbeStream(ctx, pg.TargetOf(s.conn), s.server); errors.Is(err, replication.ErrNoStream) {
		return nil, err // the next step explains other errors
	}
	return s.connectWalsender(ctx)
}

func (s *switchover) connectWalsender(ctx context.Context) (*replication.SlotCreator, error) {
	creator, err := replication.NewSlotCreator(ctx, pg.TargetOf(s.conn), s.server)
	if err != nil {
		return nil, err
	}
	creator.WithoutFailover = s.WithoutFailover
	return creator, nil
}

// takeLease stops the pollers, and then reads and checks the progress with which they have stopped. If it fails after
// it has taken the lease, it returns the lease with the error.
func (s *switchover) takeLease(ctx context.Context, fenced bool) (lease *poll.Lease, final *progress, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	holder := "walferry switch-to-wal " + rand.Text()[:8]
	if fenced {
		s.Say("an earlier run has ended polling, but has made no slot")
		lease, err = s.polled.Seize(ctx, s.conn, holder)
	} else {
		lease, err = s.polled.TakeOver(ctx, s.conn, holder, func(other string) {
			s.tell("waits until %s has stopped in order, or its lease has expired", other)
		})
	}
	if err != nil && ctx.Err() != nil {
		err = hint.Errorf("if `walferry status` says that it waits for the broker, fix that. Or stop it, or raise --timeout",
			"the instance that polls has not stopped in time")
	}
	if err != nil {
		return lease, nil, err
	}
	if final, err = s.readProgress(ctx); err != nil {
		return lease, nil, err
	}
	if err := s.polled.Inspect(ctx, s.conn); err != nil {
		return lease, nil, err
	}
	if err := s.checkProgress(ctx, final); err != nil {
		return lease, nil, err
	}
	return lease, final, lease.Claim(ctx, s.conn)
}

// abandon says what a failure leaves behind. If polling has not ended, it lets the pollers continue at once. It returns
// cause. lease is nil if the failure came before the lease was taken.
func (s *switchover) abandon(ctx context.Context, lease *poll.Lease, cause error) error {
	if lease == nil {
		return cause
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	var r poll.Record
	err := s.DB.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		_ = lease.Release(ctx, conn) // if this fails, the lease expires
		r, err = s.polled.Entry.Read(ctx, conn)
		return err
	})
	if err == nil && r.Switched == "" {
		s.Say("the switch has failed, and polling continues")
	} else {
		s.Say("the switch has failed, and nothing may be published until you have run `walferry switch-to-wal` again")
	}
	return cause
}

func (s *switchover) close(ctx context.Context) {
	_ = s.conn.Close(context.WithoutCancel(ctx)) // it has no open transaction
}

// checkPossible finds the reasons against a switch while the pollers still run.
func (s *switchover) checkPossible(ctx context.Context, p *progress) error {
	if err := s.polled.Inspect(ctx, s.conn); err != nil {
		return err
	}
	if err := s.refuseWhere(ctx); err != nil {
		return err
	}
	if err := s.checkProgress(ctx, p); err != nil {
		return err
	}
	return s.checkRoom(ctx)
}

// refuseWhere fails if a table has progress.where. The slot would not send the rows that are held back, and would hold
// back no later one.
func (s *switchover) refuseWhere(ctx context.Context) error {
	for i := range s.polled.Tables {
		t := &s.polled.Tables[i]
		if t.Progress.Where == "" {
			continue
		}
		n, err := t.HeldBack(ctx, s.conn)
		if err != nil {
			return err
		}
		return hint.Errorf("keep polling if events must wait. Otherwise wait for those rows, or mark or delete them; then remove progress.where and restart walferry",
			"the WAL has no condition, and each new row is published at once: progress.where of table %s holds back %s row{|s} now", t.SQLName(), n)
	}
	return nil
}

// checkProgress fails if the progress does not belong to these tables, or if nothing may be published.
func (s *switchover) checkProgress(ctx context.Context, p *progress) error {
	if state.PauseOf(p.values, s.polled.Key).Err() != nil {
		return hint.Errorf("`walferry resume`", "the database is paused, and the switch would publish its pending rows")
	}
	return s.polled.Check(ctx, s.conn, &p.record, p.values)
}

// checkRoom fails unless the temporary slot and its copy both fit. The copy is made after the fence, where a failure
// stops all events. The temporary slot of a run that was just killed does not count.
func (s *switchover) checkRoom(ctx context.Context) error {
	var spare int
	err := s.conn.QueryRow(ctx, `/* walferry:spare */ select current_setting('max_replication_slots')::int - count(*) as spare
		from pg_catalog.pg_replication_slots where not temporary`).Scan(&spare)
	if err == nil && spare < 2 {
		err = hint.Errorf("drop a slot that nobody needs, or raise max_replication_slots and restart Postgres",
			"the switch needs room for two slots, and the server has room for %d", spare)
	}
	return err
}

// rehearse is the rest of a dry run.
func (s *switchover) rehearse(ctx context.Context, p *progress) error {
	if s.DB.Admin == nil { // with an administrator, the role gets the right to replicate only in the real run
		creator, err := s.connectWalsender(ctx)
		if err != nil {
			return err
		}
		defer creator.Close(ctx)
	}
	limited, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	if err := setup.CheckBeforeSlot(limited, s.wal); err != nil {
		return err
	}
	rows, err := s.openRows(ctx, "", p)
	if err != nil {
		return err
	}
	defer rows.close(ctx)
	pending, writes, err := s.checkPending(ctx, rows)
	if err != nil {
		return err
	}
	s.tell("would create publication %s unless it exists, stop the pollers permanently, create slot %s, and publish the pending rows, currently %d",
		pg.QuoteIdentifier(s.Publication), s.wal.Database.Slot, pending)
	writes.SystemID = s.server.SystemID
	return writes.Check(ctx, s.wal, s.Say)
}

const version = 1

// Cutover says where polling has ended, and who continues. It is stored as poll.Record.Switched.
type Cutover struct {
	Version     int       `json:"version"`
	Slot        string    `json:"slot"`
	Publication string    `json:"publication"`
	SystemID    string    `json:"system_id"`
	LSN         event.LSN `json:"lsn"`      // the slot sends the transactions that commit from here on
	Snapshot    string    `json:"snapshot"` // sees all others
}

func parseCutover(note string) (*Cutover, error) {
	b := &Cutover{}
	err := json.Unmarshal([]byte(note), b)
	complete := b.Slot != "" && b.Publication != "" && b.LSN != 0
	if err != nil || b.Version != version || !complete {
		return nil, hint.Errorf("use the version of walferry that has written it",
			"polling has ended, but column switched of walferry_poll.pollers cannot be read")
	}
	return b, nil
}

// cutover returns the Cutover for the start and the snapshot of the new slot. A dry run has neither.
func (s *switchover) cutover(start event.LSN, snapshot string) *Cutover {
	return &Cutover{
		Version:     version,
		Slot:        s.wal.Database.Slot,
		Publication: s.Publication,
		SystemID:    s.server.SystemID,
		LSN:         start,
		Snapshot:    snapshot,
	}
}

// finished returns the Cutover if an earlier run has made the slot, and otherwise nil. It fails if no switch has made
// the existing slot, or if a bridge has used the slot and the slot is gone.
func (s *switchover) finished(ctx context.Context, p *progress) (*Cutover, error) {
	name := s.wal.Database.Slot
	slot, err := replication.ReadSlot(ctx, s.conn, name)
	switch {
	case err != nil && !errors.Is(err, replication.ErrNoSlot):
		return nil, err
	case slot == nil && !p.fenced():
		return nil, nil
	case !p.fenced():
		return nil, hint.Errorf("find out who has created it, and let its owner drop it",
			"slot %q exists already, and does not begin where polling ends", name)
	}
	b, err := parseCutover(p.record.Switched)
	if err != nil {
		return nil, err
	}
	if slot == nil {
		c, err := checkpoint.Parse(p.values[s.wal.CheckpointKey()])
		slotWasUsed := err == nil && c.SystemID == b.SystemID && c.Pos > b.LSN
		if slotWasUsed {
			return nil, hint.Errorf("use the configuration with slot and publication, and run `walferry repair`",
				"the database was switched at %s, and slot %q was dropped later", b.LSN, name)
		}
		return nil, nil
	}
	if err := slot.Check(s.server.Database); err != nil {
		return nil, err
	}
	s.tell("an earlier run has switched the database, at %s", b.LSN)
	slotWasUsed := slot.Active || slot.ConfirmedFlush != b.LSN
	if s.DryRun || slotWasUsed {
		return b, nil
	}
	// The earlier run may have ended after it created the slot, and before it enabled failover.
	creator, err := s.connectWalsender(ctx)
	if err != nil {
		return nil, err
	}
	defer creator.Close(ctx)
	return b, creator.SetFailover(ctx, name)
}

// handover is what the slot takes over from polling, once the pending rows are published.
type handover struct {
	// creator has the temporary slot, which starts at the cutover.
	creator *replication.SlotCreator

	// publication has not changed its tables while that slot was created.
	publication *replication.Publication

	// rows are the rows before the cutover. The caller of reachCutover must close them.
	rows *rows

	// exceptions are the rows before the cutover that do not count as delivered.
	exceptions exceptions
}

// replacePolling publishes the last rows of polling, fences the pollers, and writes the first checkpoint of the slot.
func (s *switchover) replacePolling(ctx context.Context, lease *poll.Lease, final *progress, creator *replication.SlotCreator) (*Cutover, error) {
	leased, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stopRenewing := wait.Background(leased, fail, lease.Keep)
	h, err := s.reachCutover(leased, lease, final, creator)
	stopRenewing()
	if h != nil {
		defer h.rows.close(ctx)
	}
	if err := cmp.Or(context.Cause(leased), err); err != nil {
		return nil, err
	}
	cutover := s.cutover(creator.Start, h.rows.snapshot.XIDs)
	if err := s.endPolling(ctx, lease, h, cutover); err != nil {
		s.markPublished(ctx, lease, h.rows.snapshot)
		return nil, err
	}
	return cutover, nil
}

// reachCutover creates a temporary slot, and publishes the rows that are pending in its snapshot.
func (s *switchover) reachCutover(ctx context.Context, lease *poll.Lease, final *progress, creator *replication.SlotCreator) (_ *handover, err error) {
	publication, err := s.createSlot(ctx, creator)
	if err != nil {
		return nil, err
	}
	rows, err := s.openRows(ctx, creator.Snapshot, final)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			rows.close(ctx)
		}
	}()
	pending, _, err := s.checkPending(ctx, rows)
	if err != nil {
		return nil, err
	}
	exceptions, err := s.readExceptions(ctx, rows)
	if err != nil {
		return nil, err
	}
	if err := s.renewLease(ctx, lease); err != nil {
		return nil, err
	}
	if pending > 0 {
		if err := s.publish(ctx, rows); err != nil {
			return nil, err
		}
	}
	return &handover{creator: creator, publication: publication, rows: rows, exceptions: exceptions}, nil
}

// createSlot creates the temporary slot. It checks the publication before and after, because the slot waits for
// transactions that may alter it.
func (s *switchover) createSlot(ctx context.Context, creator *replication.SlotCreator) (after *replication.Publication, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	_, tables := s.wal.Tables()
	err = s.wal.PG.With(ctx, func(conn *pgx.Conn) error {
		before, err := replication.CheckPublication(ctx, conn, s.Publication, tables)
		if err != nil {
			return err
		}
		s.Say("creating a slot, which waits for all transactions that are open now")
		if err := creator.Create(ctx); err != nil {
			return err
		}
		if after, err = replication.CheckPublication(ctx, conn, s.Publication, tables); err != nil {
			return err
		}
		if changed := before.Membership.Changed(after.Membership); changed != "" {
			return hint.Errorf("run the command again", "while the slot was created, %s", changed)
		}
		return nil
	})
	return after, err
}

// renewLease fails if a poller has taken the lease, and so may have published the pending rows. Keep notices that only
// with its next renewal.
func (s *switchover) renewLease(ctx context.Context, lease *poll.Lease) error {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	return lease.Renew(ctx, s.conn)
}

// endPolling stores all that the slot needs. It fails if the lease has expired and a poller has taken it, because that
// poller may have published rows of the slot.
func (s *switchover) endPolling(ctx context.Context, lease *poll.Lease, h *handover, cutover *Cutover) error {
	if err := lease.Pass(ctx, s.conn, h.rows.snapshot); err != nil {
		return err
	}
	note, _ := json.Marshal(cutover) // marshaling strings and numbers cannot fail
	if err := lease.Fence(ctx, s.conn, string(note)); err != nil {
		return err
	}
	s.tell("ended polling permanently, at %s: each instance that polls exits", cutover.LSN)
	return s.writeCheckpoint(ctx, h)
}

// writeCheckpoint records that all rows before the slot are accounted for, with their exceptions.
func (s *switchover) writeCheckpoint(ctx context.Context, h *handover) error {
	place := s.wal.Store
	if place == nil {
		return nil
	}
	store, err := place.Acquire(ctx, s.server.SystemID)
	if err != nil {
		return err
	}
	defer store.Close()
	db := s.wal.Remember(store.Values())
	snapshot := h.rows.snapshot
	server := checkpoint.ServerState{
		Slot:       db.Database.Slot,
		SystemID:   s.server.SystemID,
		Timelines:  h.creator.Timelines,
		Start:      h.creator.Start,
		WALEnd:     snapshot.LSN,
		Membership: h.publication.Membership,
	}
	// The new streak covers all transactions but those of the owed rows. Nothing of an earlier slot's streak counts.
	streak := delivery.Resume(db, store.Values(), server)
	streak.Forget(0)
	if err := streak.Follow(ctx, db, h.publication); err != nil {
		return err
	}
	streak.Recovered(0, snapshot.XIDs, true, 0)
	values := h.rows.evidence.HandOver(db, h.exceptions.owed)
	maps.Copy(values, h.exceptions.leftOut.Values(db))
	streak.Settle(h.exceptions.owed)
	if err := store.Write(ctx, values); err != nil {
		return fmt.Errorf("record the rows that polling has left alone: %w", err)
	}
	db.Database.PrefixGiven = true // polling has published no logical messages, so none is published by default
	resume := checkpoint.Resume{From: replication.Progress{Flushed: server.Start}, Snapshot: snapshot.XIDs}
	first := delivery.FirstCheckpoint{Server: server, Publication: h.publication, Resume: resume, Streak: streak}
	if err := first.Write(ctx, db, store); err != nil {
		return err
	}
	s.tell("wrote the first checkpoint to %s", place.Place())
	return nil
}

// rows are the rows of a snapshot, with what polling has recorded about them.
type rows struct {
	snapshot *table.Snapshot

	// evidence tells the state of a row by the progress of polling and the dead letters.
	evidence *delivery.Evidence

	// pending selects the rows that polling has yet to send, in the order of polling.
	pending []table.Query

	// expiredLetters is the result of state.Expired before the dead letters were read.
	expiredLetters int64
}

// openRows opens the snapshot that a slot has exported. If exported is "", as in a dry run, it takes a new snapshot.
func (s *switchover) openRows(ctx context.Context, exported string, p *progress) (*rows, error) {
	cfg, err := s.DB.PG.Target(ctx)
	if err != nil {
		return nil, err
	}
	snapshot, err := table.Open(ctx, cfg, exported)
	if err != nil {
		return nil, err
	}
	expired, err := state.Expired(ctx, s.wal.Letters)
	if err != nil {
		snapshot.Close(ctx)
		return nil, err
	}
	evidence, err := delivery.Open(ctx, s.DB, delivery.StreakOf(s.DB, s.polled.ProofOf(&p.record, p.values)))
	if err != nil {
		snapshot.Close(ctx)
		return nil, err
	}
	pending := evidence.Classify(s.polled.Queries(p.record.Places))
	return &rows{snapshot: snapshot, evidence: evidence, pending: pending, expiredLetters: expired}, nil
}

func (r *rows) close(ctx context.Context) {
	r.evidence.Close()
	r.snapshot.Close(ctx)
}

// checkPending counts the pending rows, and collects their topics. It fails if a bridge would halt at a row. Otherwise
// the switch would publish the rows before that row, and then fail without storing their delivery.
func (s *switchover) checkPending(ctx context.Context, r *rows) (pending int64, writes commands.Writes, err error) {
	visit := func(row *table.Row, m *route.Message, broken *table.RowError) error {
		pending++
		if m != nil {
			writes.To(m.Topic)
		}
		if broken == nil || publish.Diverts(&s.DB.Database.Outbox[row.Event.Source].Routing, broken.Kind) {
			return nil
		}
		if known, err := r.evidence.Row(row); err != nil || known.Withheld() {
			return err
		}
		return hint.Errorf("correct the row, or let `walferry run` halt there and decide with `walferry dlq show`. Then run this command again", "%v", broken)
	}
	err = commands.ReadMessages(ctx, r.snapshot, route.New(s.DB.RouteConfig()), s.DB.Ignoring(), r.pending, visit)
	return pending, writes, err
}

// exceptions are the rows that are neither pending nor known to be delivered by walferry. They must be stored, because
// nothing looks at the status of a row after the switch. Both fields are nil if there is no store.
type exceptions struct {
	// leftOut has the rows that polling has left alone: another relay has marked them, or they have another status.
	leftOut *delivery.LeftOutRows

	// owed has the rows that polling has passed, but whose delivery is not proven.
	owed *delivery.Settlement
}

func (s *switchover) readExceptions(ctx context.Context, r *rows) (exceptions, error) {
	if s.polled.Store == nil {
		return exceptions{}, nil
	}
	if _, err := r.evidence.AwaitUpdates(ctx, s.DB, func(text string) { s.tell("%s", text) }); err != nil {
		return exceptions{}, err
	}
	var queries []table.Query
	for i := range s.polled.Tables {
		queries = append(queries, s.wal.Query(i))
	}
	queries = r.evidence.Classify(queries)
	var total int64
	for i, q := range queries {
		leftAlone := q
		leftAlone.Where = fmt.Sprintf("%s in ('%c', '%c')", q.Class, table.ClassEarlier, table.ClassOther)
		n, err := r.snapshot.Count(ctx, leftAlone)
		if err != nil {
			return exceptions{}, err
		}
		total += n
		if r.evidence.Doubts(s.polled.Tables[i].Name()) { // even a row that polling has sent may be owed
			queries[i].Where = fmt.Sprintf("%s <> '%c'", q.Class, table.ClassPending)
		} else {
			queries[i].Where = fmt.Sprintf("%s not in ('%c', '%c')", q.Class, table.ClassPending, table.ClassDelivered)
		}
	}
	owed := delivery.NewSettlement(s.wal, r.snapshot.XIDs, r.expiredLetters)
	leftOut := delivery.NewLeftOutRows(s.server.SystemID, r.snapshot.XIDs, total)
	leftOut.Polled = true
	leftOut.Settled = true // these rows need no `walferry settle` if another relay has delivered all of them
	if !leftOut.ByContent() {
		s.tell("note: the %d row{|s} that polling has left alone {is|are} known only by their transactions: delete them before you update them, rewrite the table or move the database", total)
		for i := range queries {
			queries[i] = withoutPayload(queries[i])
		}
	}
	err := r.snapshot.ReadAll(ctx, table.Unsorted(queries), func(row *table.Row, _ *table.RowError) error {
		switch r.evidence.ByStreak(row) {
		case delivery.LeftOut:
			leftOut.Add(row)
			markedByOtherRelay := row.Class == table.ClassEarlier
			leftOut.Settled = leftOut.Settled && markedByOtherRelay && !r.evidence.MayBeLost(row.Table(), row.XID)
		case delivery.Unknown:
			owed.Owe(row.Table(), row.XID)
		}
		return nil
	})
	if beyond := leftOut.OtherStatusBeyondLimit(); beyond > 0 {
		s.tell("warning: more than %d rows are neither pending nor sent. After the switch, a replay from the table would publish %d of them, "+
			"so delete such rows before a replay", delivery.MaxNamed, beyond)
	}
	return exceptions{leftOut: leftOut, owed: owed}, err
}

// withoutPayload returns a query whose rows have a NULL payload. The other columns still tell the topic of a row.
func withoutPayload(q table.Query) table.Query {
	q.Table.Columns = slices.Clone(q.Table.Columns)
	q.Table.Columns[decode.RolePayload].Name = ""
	return q
}

// publish publishes the pending rows in the order of polling, and waits for their acknowledgements.
func (s *switchover) publish(ctx context.Context, r *rows) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	if err := ignored.Note(ctx, s.DB); err != nil {
		return err
	}
	r.evidence.Keys.Passed() // the pending rows follow all dead letters
	out, err := publish.Start(ctx, publish.Options{
		DB:       s.DB,
		Rules:    publish.Rules{Parked: r.evidence.Keys},
		Server:   s.server,
		Evidence: r.evidence,
		Open:     publish.To(s.DB.Broker, delivery.Noting(s.wal, s.DB.PublishingRows())),
		Fail:     fail,
		Timeout:  s.Timeout,
	})
	if err != nil {
		return err
	}
	defer out.Close()
	err = r.snapshot.ReadAll(ctx, r.pending, func(row *table.Row, broken *table.RowError) error {
		if _, err := out.Row(ctx, row, broken); err != nil {
			return err
		}
		return context.Cause(ctx)
	})
	if err == nil {
		err = out.Finish(ctx)
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	s.tell("published the last %d row{|s} of polling", out.Counts[delivery.Delivered])
	for _, line := range out.Counts.Lines() {
		s.Say(line)
	}
	return nil
}

// markPublished marks the published rows after a failure, so that a poller or a second run does not repeat them. The
// temporary slot is never read then. A switch that succeeds must mark no row, because the slot would send what a mark
// writes: a row that moves to another partition is an INSERT there.
func (s *switchover) markPublished(ctx context.Context, lease *poll.Lease, snapshot *table.Snapshot) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.Timeout)
	defer cancel()
	if unmarked, err := lease.MarkPending(ctx, s.conn, snapshot); err != nil {
		s.tell("note: rows may be published again: %v", err)
	} else if unmarked > 0 {
		s.tell("note: %d {row is|rows are} published again, because {it was|they were} locked and could not be marked", unmarked)
	}
}
