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
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/state"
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
