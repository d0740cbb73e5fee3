package poll

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Output publishes the rows that a Poller finds.
type Output interface {
	// Row publishes a row, or its dead letter. broken, if not nil, says why the row is no event. done and the result are those of sink.Sink.Publish.
	// Of row, only Event and TableOID are set.
	Row(ctx context.Context, row *table.Row, broken error, done func(error)) error
	// FlushLinger is that of sink.Sink.
	FlushLinger()
	// Drain is called once, after the last row. It waits for the acknowledgements, if that is of use after cause, which is nil after a stop.
	Drain(ctx context.Context, cause error) error
}

// Poller publishes the pending rows of a database, from taking the lease to the first error or the stop. It repairs nothing.
//
// The reader queries the tables, the caller of Run publishes, and the keeper stores what is acknowledged. They work at the same time.
type Poller struct {
	// Followed returns recent values of the Store, or nil. It must not wait.
	Followed         func() state.Values
	SaveEvery        time.Duration // how often progress by snapshot is stored while there are events, and the progress copy
	Log              zerolog.Logger
	Failures         MarkFailures // give each Poller of a bridge the same one
	Ignored, Changed Counter      // count the rows of Place.Ignored and Place.Changed
	Large            table.Large

	db           *Database
	lease        *Lease // belongs to the keeper
	held         string // Lease.held
	copiedWrites int64  // the writes that the progress copy has
	queue        queue
	commits      commits
	batches      chan *batch
	used         chan *values
	watches      []watch                 // by table; they belong to the keeper
	logged       map[[2]string]time.Time // likewise; see mayLog
	sending      *audit.Row              // of the row that is being published

	notified, renewed chan struct{}
	flushed           chan struct{} // answers wantsFlush
	saveNow           chan chan struct{}

	started            time.Time
	renewedAt          atomic.Int64 // when the last renewal began, as the time since started
	writes             atomic.Int64
	unacknowledged     atomic.Int64
	backlog            atomic.Int64 // the number of the present backlog: 0 for the rows that waited at the start, and one more after each ExtendBacklog
	caughtUp           atomic.Int64 // the delivery of all backlogs below this number is stored
	wantsFlush         atomic.Bool  // the reader waits for a write of the keeper
	querying, saving   timedWait
	locked, unmarkable []timedWait // by table
}

// NewPoller returns a Poller that has the lease. Call Inspect, Check and Claim first, and pass the values that Check got.
func NewPoller(l *Lease, stored state.Values) *Poller {
	n, wake := len(l.db.Tables), func() chan struct{} { return make(chan struct{}, 1) }
	p := &Poller{
		db: l.db, lease: l, held: l.held(), copiedWrites: -1, batches: make(chan *batch, 1), used: make(chan *values, 3),
		queue:    queue{acked: wake(), room: wake(), unmarked: make([][]rowID, n), works: make([]bool, n)},
		notified: wake(), renewed: wake(), flushed: wake(), saveNow: make(chan chan struct{}),
		started: time.Now(), locked: make([]timedWait, n), unmarkable: make([]timedWait, n),
		Followed: func() state.Values { return nil },
		watches:  make([]watch, n), logged: map[[2]string]time.Time{},
	}
	if w := l.db.progressCopy(stored); w.Record == l.ID {
		p.copiedWrites = w.Writes
	}
	p.writes.Store(l.Writes)
	p.renewedAt.Store(-int64(l.db.Lease)) // nothing is published before the first renewal
	return p
}

// finishTimeout limits the last writes of Run.
const finishTimeout = 3 * time.Second

// Run publishes until stop ends or something fails. It then stores what is acknowledged, and releases the lease. If ctx ends, it waits for no
// acknowledgement. It writes with conn, and opens another connection to read.
func (p *Poller) Run(ctx, stop context.Context, conn *pgx.Conn, out Output) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	finishing, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	reads, endReads := context.WithCancel(ctx)
	defer endReads()
	defer context.AfterFunc(stop, endReads)()
	keeps, endKeeper := context.WithCancel(ctx)
	copying, endCopying := context.WithCancel(finishing)

	for _, why := range p.lease.doubts {
		p.Log.Warn().Str("hint", "`walferry repair` publishes such rows; until then, `walferry prune` keeps all rows").Msg(why)
	}
	var readers, keepers, copiers sync.WaitGroup
	var readErr, keepErr error
	k := &keeper{Poller: p, conn: conn, endReads: endReads, markAt: make([]time.Time, len(p.db.Tables))}
	r := &reader{Poller: p, cursors: newCursors(p.db, p.lease.Places)}
	readers.Go(func() {
		defer close(p.batches)
		r.conn, readErr = p.db.connect(reads, &r.rows)
		if readErr == nil {
			defer pg.Disconnect(ctx, r.conn)
			readErr = r.run(reads)
		}
	})
	readers.Go(func() { p.listen(reads) })
	keepers.Go(func() {
		keepErr = k.run(keeps, finishing)
		if keepErr != nil {
			fail(keepErr)
		}
	})
	copiers.Go(func() { p.saveCopy(copying, finishing) })

	err := p.publish(ctx, reads, out, fail)
	if err == nil && reads.Err() == nil { // the reader has failed, and has closed its channel
		err = readErr
	}
	endReads()
	readers.Wait()
	err = cmp.Or(context.Cause(ctx), err)
	if ctx.Err() == nil {
		drained := out.Drain(ctx, err)
		err = cmp.Or(err, context.Cause(ctx), drained)
	}
	defer time.AfterFunc(finishTimeout, giveUp).Stop()
	endKeeper()
	keepers.Wait()
	if keepErr == nil {
		keepErr = k.finish(finishing)
	} else {
		_ = p.lease.Release(finishing, conn) // else it expires
	}
	endCopying()
	copiers.Wait()
	if k.handsOver && stop.Err() == nil {
		keepErr = cmp.Or(keepErr, ErrHeld)
	}
	return cmp.Or(err, keepErr)
}

// publish hands the reader's rows to out, until reads ends or the reader fails.
func (p *Poller) publish(ctx, reads context.Context, out Output, fail func(error)) error {
	rows, layouts := make([]table.Row, len(p.db.Tables)), make([]*decode.Layout, len(p.db.Tables))
	for b := range p.batches {
		t, row, layout := &p.db.Tables[b.table], &rows[b.table], layouts[b.table]
		if layout == nil || slices.ContainsFunc(b.values.columns, func(i int) bool { return layout.Types[i] != b.values.types[i] }) {
			layout = decode.NewLayout(t.Query.Table, &row.Event) // steps of the router may ask a server about each new one
			layouts[b.table], layout.Types = layout, b.values.types
		}
		for i, id := range b.rows {
			if err := p.awaitLease(reads); err != nil || reads.Err() != nil {
				return nil // Run knows why
			}
			row.TableOID = t.OID
			row.Event = decode.Event{Position: event.RowName(b.names[i]), XID: id.xmin, Source: t.Query.Source, Headers: row.Event.Headers[:0]}
			b.values.load(i, layout)
			var broken error
			if null := layout.Finish(); null >= 0 {
				column := layout.Columns[null].Name
				broken = &route.PoisonError{EventRef: route.Ref(&row.Event, ""), Kind: route.Invalid, Reason: column + " is NULL", Column: column}
			}
			b.values.noteOmitted(i, &row.Event)
			if b.sent != nil {
				p.sending = &b.sent[i]
			}
			p.unacknowledged.Add(1)
			if err := out.Row(ctx, row, broken, p.done(b, i, fail)); err != nil {
				return err
			}
		}
		p.recycle(b)
		if len(p.batches) == 0 {
			out.FlushLinger()
		}
	}
	return nil
}

// done returns the callback for the acknowledgement of a row.
func (p *Poller) done(b *batch, row int, fail func(error)) func(error) {
	return func(err error) {
		if err != nil {
			fail(err)
			return
		}
		b.acked[row].Store(true)
		p.unacknowledged.Add(-1)
		if b.open.Add(-1) == 0 {
			wait.Wake(p.queue.acked)
		}
	}
}

// awaitLease waits while another process may have taken the lease. So a process that was frozen does not send old rows after its successor's.
func (p *Poller) awaitLease(ctx context.Context) error {
	for time.Since(p.started)-time.Duration(p.renewedAt.Load()) >= p.db.Lease {
		select {
		case <-p.renewed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// SaveProgress stores the delivery of all acknowledged rows. Only Output.Row may call it.
func (p *Poller) SaveProgress(ctx context.Context) error {
	saved := make(chan struct{})
	select {
	case p.saveNow <- saved:
	case <-ctx.Done():
	}
	select {
	case <-saved:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// AwaitChange returns true when the row of an event that Run has failed at is updated or deleted, and false when ctx ends.
func (p *Poller) AwaitChange(ctx context.Context, name event.Position) bool {
	index, id, ok := p.queue.find(func(n uint64) bool { return event.RowName(n) == name })
	if !ok {
		<-ctx.Done()
		return false
	}
	t := &p.db.Tables[index]
	for ; ctx.Err() == nil; _ = sleep(ctx, time.Second, nil) {
		conn, err := p.db.Connect(ctx)
		for err == nil {
			var rows [][][]byte
			asking, cancel := context.WithTimeout(ctx, readTimeout)
			rows, err = t.query(asking, conn, "", t.existsSQL(id))
			cancel()
			if err == nil && len(rows) == 0 {
				err = errGone
			}
			if err = cmp.Or(err, sleep(ctx, awaitEvery, nil)); err != nil {
				pg.Disconnect(ctx, conn)
			}
		}
		if errors.Is(err, errGone) {
			return true
		}
	}
	return false
}

var errGone = errors.New("the row has changed")

// The pause after LISTEN has failed doubles from the first to the second.
const listenSoon, listenLatest = time.Second, 30 * time.Second

// listen wakes the reader after each notification, until ctx ends. If that fails, rows only wait for the next poll.
func (p *Poller) listen(ctx context.Context) {
	var pause time.Duration
	for said := false; p.db.Notify != "" && ctx.Err() == nil; _ = sleep(ctx, pause, nil) {
		conn, err := p.db.Listen(ctx)
		pause = min(max(2*pause, listenSoon), listenLatest)
		if err == nil {
			pause = listenSoon
			if said {
				p.Log.Info().Msg("poll.notify works again")
			}
			said = false
		}
		for err == nil {
			wait.Wake(p.notified) // at first, for the rows from before LISTEN
			if _, err = conn.WaitForNotification(ctx); err != nil {
				pg.Disconnect(ctx, conn)
			}
		}
		if !said && ctx.Err() == nil {
			said = true
			p.Log.Warn().Err(err).Msg("poll.notify has no effect for now: events wait for poll.interval")
		}
	}
}

// Notifications cause notifyBurst polls at once, and then one in each notifyEvery.
const (
	notifyEvery = 25 * time.Millisecond
	notifyBurst = 4
)

// notifyPace limits the rate of the polls that notifications cause.
type notifyPace struct {
	limiter *rate.Limiter
	planned time.Time // of the last such poll
}

func newNotifyPace() *notifyPace {
	return &notifyPace{limiter: rate.NewLimiter(rate.Every(notifyEvery), notifyBurst)}
}

// next returns when to poll for a notification. Those that arrive until then share that poll.
func (p *notifyPace) next(now time.Time) time.Time {
	if now.After(p.planned) {
		p.planned = now.Add(p.limiter.ReserveN(now, 1).DelayFrom(now))
	}
	return p.planned
}

// saveCopy copies the number of writes to the Store, until ctx ends, and then once more. An error only makes the progress copy older.
func (p *Poller) saveCopy(ctx, finishing context.Context) {
	if p.db.Store == nil {
		return
	}
	notes, err := state.SharedNotes(p.db.Store)
	if err != nil {
		p.Log.Warn().Err(err).Msg(copyFailed)
		return
	}
	defer notes.Close()
	const warnAt = 2 // the first failure may only have found that an idle connection was closed
	for told, failures := p.copiedWrites, 0; ; {
		last := sleep(ctx, p.SaveEvery, nil) != nil
		// Nothing fences these writes, so a poller on an old primary may replace the copy of its successor.
		stored := p.db.progressCopy(p.Followed()).timeline()
		wasReplaced := stored.Before(p.db.timeline)
		isSuperseded := p.db.timeline.Before(stored)
		if writes := p.writes.Load(); (writes != told || wasReplaced) && !isSuperseded {
			err := p.db.saveCopy(finishing, notes, p.lease.ID, writes)
			failures++
			repeated := failures == warnAt
			endsUnreported := last && failures < warnAt
			if err == nil {
				told = writes
				failures = 0
			} else if repeated || endsUnreported {
				p.Log.Warn().Err(err).Msg(copyFailed)
			}
		}
		if last {
			return
		}
	}
}

// mayLog limits each warning about a table to one in logEvery.
func (p *Poller) mayLog(table, warning string) bool {
	key := [2]string{table, warning}
	if time.Since(p.logged[key]) < logEvery {
		return false
	}
	p.logged[key] = time.Now()
	return true
}

// spare returns empty values, with the memory of earlier ones if there are any.
func (p *Poller) spare() *values {
	select {
	case v := <-p.used:
		return &values{data: v.data[:0], ends: v.ends[:0]}
	default:
		return &values{data: []byte{}} // so that no empty value is nil
	}
}

func (p *Poller) recycle(b *batch) {
	if cap(b.values.data) <= 4*batchBytes {
		select {
		case p.used <- b.values:
		default:
		}
	}
	b.values = nil
}

// ExtendBacklog makes Status.CaughtUp wait for all rows that are committed by now. It may be called at any time.
func (p *Poller) ExtendBacklog() { p.backlog.Add(1) }

// Status may be called at any time.
func (p *Poller) Status() Status {
	s := Status{Unacknowledged: p.unacknowledged.Load(), Oldest: p.queue.oldest(), CaughtUp: p.caughtUp.Load() > p.backlog.Load()}
	waits := []*timedWait{&p.saving, &p.querying}
	for i := range p.locked {
		waits = append(waits, &p.locked[i], &p.unmarkable[i])
	}
	for _, w := range waits {
		if reason := w.overdue(); reason != "" {
			s.Waits = reason
		}
	}
	return s
}

// everyTableWorks reports whether the poller has got on in each table that Postgres does not hold up.
// Progress in one table says nothing about an error in another.
func (p *Poller) everyTableWorks() bool {
	for i := range p.locked {
		isHeldUp := p.locked[i].overdue() != "" || p.unmarkable[i].overdue() != ""
		if !p.queue.hasWorked(i) && !isHeldUp {
			return false
		}
	}
	return true
}

// Count makes the Poller keep totals. tables has an entry for each of its tables, or is nil if the audit is off.
func (p *Poller) Count(ctx context.Context, conn *pgx.Conn, tables []*audit.Table) {
	p.queue.counters = map[int]*counter{}
	for i, audited := range tables {
		if audited.Obstacle != "" {
			continue
		}
		t := &p.db.Tables[i]
		rows := t.At(p.lease.Places[t.Name()])
		totals := rows.place.parse()
		if !totals.Fit(audited) {
			totals = audit.NewTotals(audited, rows.basis(ctx, conn, audited))
		}
		p.queue.counters[i] = &counter{table: audited, totals: totals, limit: min(periodsOfTable, periodsOfAll/len(tables))}
	}
	p.lease.Places.forgetTotals() // each write adds those of the counters
}

// Sending notes that the present row goes to the sink, as ev or as its dead letter. Only Output.Row may call it.
func (p *Poller) Sending(ev *decode.Event) {
	if c := p.queue.counters[ev.Source]; c != nil {
		*p.sending = c.table.Row(ev)
	}
}

// WithdrawTotals makes the next write forget all that was counted.
func (p *Poller) WithdrawTotals() {
	for _, c := range p.queue.counters {
		c.withdrawn.Store(true)
	}
}

// Watch notes which rows the tables have, so that Run can tell new ones. Call it before Run, with the same connection.
func (p *Poller) Watch(ctx context.Context, conn *pgx.Conn) {
	for i := range p.db.Tables {
		p.look(ctx, conn, i)
	}
}

// look returns the result of watch.look, or 0 after an error: events are published all the same.
func (p *Poller) look(ctx context.Context, conn *pgx.Conn, table int) int64 {
	t, w := &p.db.Tables[table], &p.watches[table]
	nothingCommitted := p.commits.current() && w.quiet.lasts(&p.commits)
	nothingMarked := len(w.ours) == 0
	if nothingCommitted && nothingMarked {
		w.due = time.Now().Add(watchEvery)
		return 0
	}
	before := quiet{changes: p.commits.changes.Load(), at: time.Now()}
	ignored, err := w.look(ctx, conn, t)
	if err == nil && len(w.suspects) == 0 {
		w.quiet = before
	}
	failed := err != nil && ctx.Err() == nil && !isLocked(err)
	if failed && p.mayLog(t.Name(), "unwatched") {
		p.Log.Warn().Err(err).Str("table", t.Name()).Msg("the newest rows cannot be read: rows that polling ignores may go unnoticed")
	}
	return ignored
}
