package poll

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"sync/atomic"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/sink"
)

// Runner polls the tables of a database, in one session after another. It implements downstream.Runner.
type Runner struct {
	*downstream.Outlet
	holder   string  // names this bridge in the lease
	last     *Poller // of the last session
	failures MarkFailures

	ends   map[string][]byte // of the last sink
	doubts atomic.Bool       // the broker has lost events, and Postgres does not know yet
}

// NewRunner returns the runner of out's database, which has source: poll. It connects to nothing.
func NewRunner(out *downstream.Outlet) *Runner {
	host, _ := os.Hostname() // the rest makes it unique
	return &Runner{Outlet: out, holder: fmt.Sprintf("walferry on %s, pid %d (%s)", host, os.Getpid(), rand.Text()[:8]), failures: MarkFailures{}}
}

// Run implements downstream.Runner.
func (r *Runner) Run(stop context.Context) (published bool, err error) {
	published, err = r.session(stop)
	if match.SQLState(pgerrcode.ProtocolViolation)(err) { // PgBouncer's code for all of its errors, such as a lost server
		err = source.Restart(err)
	}
	return published, err
}

// session runs one session. It reports whether it has published anything.
func (r *Runner) session(stop context.Context) (published bool, err error) {
	ctx, fail := context.WithCancelCause(context.WithoutCancel(stop))
	defer fail(nil)
	stop, renew := context.WithCancel(stop)
	defer renew()
	db, before := New(r.DB), r.Monitor.Acknowledged.Load()
	db.File = r.File
	db.ConnConfig = r.connConfig
	conn, lease, err := r.takeLease(stop, db)
	if err != nil {
		return false, err
	}
	defer func() { _ = conn.Close(ctx) }() // it has no open transaction
	r.Leads.Store(true)
	r.Monitor.Update(func(m *monitor.Record) { m.Local.Turn = r.holder })
	s := &session{runner: r}
	s.Session = r.Begin(s, fail, renew)
	defer s.CloseStore()
	defer s.CloseSink()
	if err := s.open(ctx, stop, db, conn, lease); err != nil {
		lease.abandon(ctx, conn)
		return false, err
	}
	r.Streamed, r.last = true, s.poller
	r.Monitor.Enter(monitor.Streaming)
	r.DB.Log.Info().Str("holder", r.holder).Stringer("interval", db.Interval).Msg("polling")
	defer context.AfterFunc(stop, func() { s.DrainWithin(ctx) })()
	end := s.Watch(ctx, s.follow, s.keepEnds)
	writes := lease.Writes
	err = s.poller.Run(ctx, stop, conn, s)
	end()
	if lease.Writes > writes && s.poller.everyTableWorks() {
		r.Progressed()
	}
	if s.poller.Status().CaughtUp {
		s.NoteCaughtUp()
	}
	n := s.poller.Status().Unacknowledged
	if errors.Is(err, downstream.ErrDrainTimeout) {
		r.DB.Log.Warn().Int64("unacknowledged_events", n).Msg("events that are not acknowledged may be delivered a second time by the next session")
		return true, nil
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.LastWriteTimeout(ctx, err))
	defer cancel()
	return r.Monitor.Acknowledged.Load() > before, s.NotePoison(last, err, s.poller.Status().Oldest)
}

// connConfig names the connections of a session apart from those of the audit and of commands, so that a command gives
// way to them.
func (r *Runner) connConfig(ctx context.Context) (pg.Target, error) {
	cfg, err := r.DB.PG.Target(ctx)
	if err == nil && cfg.RuntimeParams["application_name"] == "" {
		cfg.RuntimeParams["application_name"] = "walferry/poll"
	}
	return cfg, err
}

// takeLease connects, and waits as a standby until it has the lease.
func (r *Runner) takeLease(ctx context.Context, db *Database) (*pgx.Conn, *Lease, error) {
	for {
		var lease *Lease
		opening, cancel := context.WithTimeout(ctx, downstream.OpenTimeout)
		conn, err := r.connect(opening, db)
		if err == nil {
			lease, err = db.Acquire(opening, conn, r.holder)
		}
		cancel()
		if err == nil {
			return conn, lease, nil
		}
		if errors.Is(err, ErrHeld) {
			err = db.Entry.AwaitFree(ctx, conn, func(holder string) { r.Monitor.StandBy(holder, "another instance has the lease, waiting for it") })
		}
		if conn != nil { // the lease may be free because its holder has left this server, so the next attempt connects again
			_ = conn.Close(ctx) // it has no open transaction
		}
		if err != nil {
			return nil, nil, cmp.Or(ctx.Err(), err)
		}
	}
}

// Own implements downstream.Runner.
func (*Runner) Own(o flow.Own, status *monitor.Record) flow.Own {
	o.Session, o.Standby = status.State == monitor.Streaming || status.State == monitor.Draining, status.State == monitor.OnStandby
	switch {
	case status.WaitsFor != "":
		o.Waits, o.Why = flow.Postgres, status.Waits
	case status.Inflight > 0:
		o.Waits = flow.Broker
	}
	return o
}

// AwaitChange implements downstream.Runner. A row changes when somebody updates or deletes it.
func (r *Runner) AwaitChange(ctx context.Context, at event.Position) bool {
	return r.last != nil && r.last.AwaitChange(ctx, at)
}

// Maintain implements downstream.Runner. Polling holds nothing back between sessions.
func (*Runner) Maintain(context.Context) error { return nil }

// Sent implements downstream.Runner.
func (*Runner) Sent() event.Position { return event.Position{} }

// CatchUp implements downstream.Runner.
func (*Runner) CatchUp(bool) *monitor.CatchUp { return nil }

// Succeed implements downstream.Runner. The earlier one has released its lease.
func (*Runner) Succeed(downstream.Runner) {}

// CheckHandedOver fails with source.ErrStillPolled if the database with that name is polled, and `walferry switch-to-wal` has not ended that.
func CheckHandedOver(ctx context.Context, conn *pgx.Conn, name string) error {
	record, err := Entry{name}.Find(ctx, conn)
	if err == nil && record != nil && record.Switched == "" {
		return source.ErrStillPolled
	}
	return err
}

func oldPrimaryGap(stored, server pg.Timeline) *GapError {
	return &GapError{
		Reason: fmt.Sprintf("the progress was stored on timeline %d, the server is on timeline %d and has never been on that", stored.ID, server.ID),
		Hint:   hint.LeaveOldPrimary + afterRepair,

		restored:   true,
		oldPrimary: true,
	}
}

// IsOldPrimary reports whether err says that the server is on an earlier timeline than the progress copy.
func IsOldPrimary(err error) bool {
	return match.When(func(e *GapError) bool { return e.oldPrimary })(err)
}

// WasSetBackByPromotion reports whether err says only that the progress is older than its copy, on a later timeline.
func WasSetBackByPromotion(err error) bool {
	return match.When(func(e *GapError) bool { return e.promoted })(err)
}

// connect returns a connection to a server that may be polled.
func (r *Runner) connect(ctx context.Context, db *Database) (*pgx.Conn, error) {
	conn, err := db.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if err := r.admit(ctx, conn); err != nil {
		pg.Disconnect(ctx, conn)
		return nil, err
	}
	return conn, nil
}

func (r *Runner) admit(ctx context.Context, conn *pgx.Conn) error {
	server, err := ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	id, err := pg.ReadTimelineID(ctx, conn.PgConn())
	if err != nil {
		return err
	}
	return r.Admit(ctx, conn, pg.Timeline{SystemID: server.SystemID, ID: id})
}

// otherLeaderError says that an instance still leads on an earlier timeline.
type otherLeaderError struct{ instance string }

func (e *otherLeaderError) Error() string {
	return "the server is on a later timeline than the one that " + e.instance + " polls"
}

// Class implements source.Classified.
func (e *otherLeaderError) Class() (sink.Class, string) {
	return sink.Retry, "after a failover, wait until that instance has noticed it. " + flow.IfCopy(e.instance)
}
