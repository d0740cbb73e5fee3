// Package switchover takes a database from polling to a replication slot, while services write: `walferry switch-to-wal`.
//
// A new slot exports a snapshot, which sees exactly the transactions that the slot does not send. That is the border: the command publishes the
// rows that are pending there, and the slot sends all later ones.
//
// Its traps:
//   - A poller that runs after the snapshot would publish rows of the slot. So the command holds the lease from before the snapshot.
//   - A poller that loses its lease has not stored what it has published. So it is asked to hand the lease over.
//   - A slot cannot decode WAL that is older than its publication. So the publication comes first.
//   - The slot sends what the command itself writes after the border. So a switch that succeeds marks no row.
//   - The snapshot ends with the process. So the slot is temporary until the last step, and a second run takes a new one.
//   - Dead letters and decisions are stored under the name of the slot. So that is config.Database.StateName, which polling has used.
package switchover

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/impl/source/poll"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/ops/setup"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Options say which polled database is switched. If Admin is set, that role creates the publication, and lets walferry's role replicate.
type Options struct {
	database.DB
	Publication string
	// WithoutFailover is config.Database.SlotWithoutFailover, which a polled database cannot have.
	WithoutFailover bool
	DryRun          bool          // check and count, and change nothing
	Timeout         time.Duration // limits each wait for pollers, locks, open transactions and acknowledgements
	Say             func(string)  // gets each line for the user
}

// switchover is one call of Run.
type switchover struct {
	Options
	wal    database.DB // the configuration after the switch
	db     *poll.Database
	conn   *pgx.Conn // holds the advisory lock, and writes the progress
	server replication.Server
	record poll.Record
	values state.Values

	lease       *poll.Lease
	creator     *replication.SlotCreator
	publication *replication.Publication
	snapshot    *table.Snapshot
	account     account
	writes      ops.Writes
}

// Run switches the database, and returns the Border. If it is killed, run it again. Its errors are *bridge.Error.
//
// Until polling is fenced, the only change is that rows are published. Pollers then continue by themselves. From the fence until the slot
// exists, nobody publishes, and the progress of polling still says which rows are pending.
func Run(ctx context.Context, o Options) (*Border, error) {
	s := &switchover{Options: o, wal: o.DB, db: poll.New(o.DB)}
	db := &s.wal.Database
	db.Slot, db.Publication, db.Source = db.StateName(), o.Publication, config.SourceWAL
	defer s.close(ctx)
	border, err := s.run(ctx)
	if err != nil && s.lease != nil {
		err = s.abandon(ctx, err)
	}
	return border, bridge.Explain(db.Name, err)
}

func (s *switchover) run(ctx context.Context) (*Border, error) {
	if err := s.connect(ctx); err != nil {
		return nil, err
	}
	if border, err := s.finished(ctx); border != nil || err != nil {
		return border, err
	}
	if err := ops.Steps(ctx, s.inspect, s.refuseWhere, s.check, s.checkRoom); err != nil {
		return nil, err
	}
	if s.DryRun {
		return s.border(), s.rehearse(ctx)
	}
	if err := ops.Steps(ctx, s.limited(s.prepare), s.limited(s.takeLease), s.reachBorder, s.endPolling, s.persist); err != nil {
		return nil, err
	}
	return s.border(), nil
}

func (s *switchover) tell(format string, args ...any) { s.Say(plural.Sprintf(format, args...)) }

func (s *switchover) limited(step func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, s.Timeout)
		defer cancel()
		return step(ctx)
	}
}

// connect checks the server, excludes other switches and repairs, and reads the progress.
func (s *switchover) connect(ctx context.Context) (err error) {
	cfg, err := s.wal.ConnConfig()
	if err != nil {
		return err
	}
	if s.conn, err = replication.ConnectSQL(ctx, cfg); err != nil { // unlike polling, the switch does not work through a pooler
		if pooler, ok := errors.AsType[*hint.Error](err); ok {
			return hint.Errorf("in dsn, "+pooler.Hint+". A running walferry need not be restarted for that", "a slot needs a direct connection: %s", pooler.Reason)
		}
		return err
	}
	if s.server, err = replication.ReadServer(ctx, s.conn); err != nil {
		return err
	}
	if err := ops.Lock(ctx, s.conn, s.wal.Database.Slot); err != nil {
		return err
	}
	return s.read(ctx)
}

func (s *switchover) read(ctx context.Context) (err error) {
	if s.values, err = s.db.Values(ctx); err != nil {
		return err
	}
	s.record, err = s.db.Entry.Read(ctx, s.conn)
	return err
}

func (s *switchover) inspect(ctx context.Context) error { return s.db.Inspect(ctx, s.conn) }

// refuseWhere fails if a table has progress.where. The slot would not send the rows that are held back, and would hold back no later one.
func (s *switchover) refuseWhere(ctx context.Context) error {
	for i := range s.db.Tables {
		t := &s.db.Tables[i]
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

// check fails if the progress is not that of these tables, or if nothing may be published.
func (s *switchover) check(ctx context.Context) error {
	if state.PauseOf(s.values, s.db.Key).Err() != nil {
		return hint.Errorf("`walferry resume`", "the database is paused, and the switch would publish its pending rows")
	}
	return s.db.Check(ctx, s.conn, &s.record, s.values)
}

// checkRoom fails unless the temporary slot and its copy both fit. The copy is made after the fence, where a failure stops all events.
// The temporary slot of a run that was just killed does not count.
func (s *switchover) checkRoom(ctx context.Context) error {
	var spare int
	err := s.conn.QueryRow(ctx, `/* walferry:spare */ select current_setting('max_replication_slots')::int - count(*)
		from pg_catalog.pg_replication_slots where not temporary`).Scan(&spare)
	if err == nil && spare < 2 {
		err = hint.Errorf("drop a slot that nobody needs, or raise max_replication_slots and restart Postgres", "the switch needs room for two slots, and the server has room for %d", spare)
	}
	return err
}

// prepare does all that can be done while the pollers run.
func (s *switchover) prepare(ctx context.Context) error {
	if err := setup.BeforeSlot(ctx, s.wal, s.Say); err != nil {
		return err
	}
	if _, err := replication.ProbeStream(ctx, s.conn.Config(), s.server); errors.Is(err, replication.ErrNoStream) {
		return err // the next step explains other errors
	}
	return s.connectWalsender(ctx)
}

func (s *switchover) connectWalsender(ctx context.Context) (err error) {
	if s.creator, err = replication.NewSlotCreator(ctx, s.conn.Config(), s.server); err == nil {
		s.creator.WithoutFailover = s.WithoutFailover
	}
	return err
}

func (s *switchover) takeLease(ctx context.Context) (err error) {
	holder := "walferry switch-to-wal " + rand.Text()[:8]
	if s.record.Switched != "" {
		s.Say("an earlier run has ended polling, but has made no slot")
		s.lease, err = s.db.Seize(ctx, s.conn, holder)
	} else {
		s.lease, err = s.db.TakeOver(ctx, s.conn, holder, func(other string) { s.tell("waits until %s has stopped in order, or its lease has expired", other) })
	}
	if err != nil && ctx.Err() != nil {
		return hint.Errorf("if `walferry status` says that it waits for the broker, mend that. Or stop it, or raise --timeout", "the instance that polls has not stopped in time")
	}
	if err != nil {
		return err
	}
	return ops.Steps(ctx, s.read, s.inspect, s.check, func(ctx context.Context) error { return s.lease.Claim(ctx, s.conn) })
}

// reachBorder creates a temporary slot, and publishes what is pending in its snapshot.
func (s *switchover) reachBorder(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	end := wait.Background(ctx, fail, s.lease.Keep)
	err := ops.Steps(ctx, s.limited(s.createSlot), s.openSnapshot, s.readExceptions, s.limited(s.renewLease), s.publish)
	end()
	return cmp.Or(context.Cause(ctx), err)
}

// renewLease fails if a poller has taken the lease, and so may have published the pending rows. Keep notices that only with its next renewal.
func (s *switchover) renewLease(ctx context.Context) error { return s.lease.Renew(ctx, s.conn) }

// createSlot checks the publication before and after, because the slot waits for transactions that may alter it.
func (s *switchover) createSlot(ctx context.Context) error {
	_, tables := s.wal.Tables()
	return s.wal.WithSQL(ctx, func(conn *pgx.Conn) error {
		before, err := replication.CheckPublication(ctx, conn, s.Publication, tables)
		if err != nil {
			return err
		}
		s.Say("creating a slot, which waits for all transactions that are open now")
		if err := s.creator.Create(ctx); err != nil {
			return err
		}
		if s.publication, err = replication.CheckPublication(ctx, conn, s.Publication, tables); err != nil {
			return err
		}
		if changed := before.Membership.Changed(s.publication.Membership); changed != "" {
			return hint.Errorf("run the command again", "while the slot was created, %s", changed)
		}
		return nil
	})
}

// openSnapshot opens that of the slot. A dry run has no slot, and gets the present one.
func (s *switchover) openSnapshot(ctx context.Context) error {
	exported := ""
	if s.creator != nil {
		exported = s.creator.Snapshot
	}
	cfg, err := s.ConnConfig()
	if err == nil {
		s.snapshot, err = table.Open(ctx, cfg, exported)
	}
	return err
}

// rehearse is the rest of a dry run.
func (s *switchover) rehearse(ctx context.Context) error {
	if s.Admin == nil { // else the role may still lack its right
		if err := s.connectWalsender(ctx); err != nil {
			return err
		}
	}
	checkRights := func(ctx context.Context) error { return setup.CheckBeforeSlot(ctx, s.wal) }
	if err := ops.Steps(ctx, s.limited(checkRights), s.openSnapshot, s.openBook, s.screen); err != nil {
		return err
	}
	s.tell("would create publication %s unless it exists, stop the pollers permanently, create slot %s, and publish the pending rows, currently %d",
		replication.QuoteIdentifier(s.Publication), s.wal.Database.Slot, s.account.pending)
	s.writes.SystemID = s.server.SystemID
	return s.writes.Check(ctx, s.wal, s.Say)
}

// abandon says what a failure leaves behind. If polling has not ended, it lets the pollers continue at once.
func (s *switchover) abandon(ctx context.Context, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	var r poll.Record
	err := s.WithSQL(ctx, func(conn *pgx.Conn) (err error) {
		_ = s.lease.Release(ctx, conn) // else it expires
		r, err = s.db.Entry.Read(ctx, conn)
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
	if s.account.book != nil {
		s.account.book.Close()
	}
	if s.snapshot != nil {
		s.snapshot.Close(ctx)
	}
	if s.creator != nil {
		s.creator.Close(ctx)
	}
	if s.conn != nil {
		_ = s.conn.Close(context.WithoutCancel(ctx)) // it has no open transaction
	}
}
