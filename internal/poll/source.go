package poll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Source answers what commands ask about a polled database. It implements source.Source.
type Source struct {
	of database.DB
	db *Database
}

// NewSource returns the source of db, which has source: poll. It connects to nothing.
func NewSource(db database.DB) Source { return Source{db, New(db)} }

// Verify implements source.Source. The moment has no LSN.
func (s Source) Verify(ctx context.Context, conn *pgx.Conn) (m source.Moment, _ state.Values, _ error) {
	_, values, err := s.db.Look(ctx, conn)
	if err == nil {
		err = conn.QueryRow(ctx, "select pg_current_snapshot()::text").Scan(&m.Snapshot)
	}
	return m, values, err
}

// Hold implements source.Source.
func (s Source) Hold(ctx context.Context, conn *pgx.Conn) (source.Hold, error) {
	r, err := s.db.Entry.Read(ctx, conn)
	if !r.Held {
		return source.Hold{}, err
	}
	return source.Hold{Holder: r.Holder, Turn: fmt.Sprint(r.Epoch)}, err
}

// Await implements source.Source.
func (s Source) Await(ctx context.Context, conn *pgx.Conn, m source.Moment, w source.Wait) error {
	r, _, err := s.db.Look(ctx, conn)
	remind := w.Reminder()
	for deadline, said := time.Now().Add(w.Timeout), false; err == nil; {
		var behind *Table
		behind, err = s.db.behind(ctx, conn, r.Places, m.Snapshot)
		if behind == nil {
			return err
		}
		if !r.Held && w.WhileFree != nil {
			if err := w.WhileFree(); err != nil {
				return err
			}
		}
		switch late := time.Now().After(deadline); {
		case late && r.Held:
			return hint.Errorf("if `walferry status` says that it lags, wait until it has caught up, or raise --timeout",
				"table %s still has rows that are not delivered after %s", behind.SQLName(), w.Timeout)
		case late:
			return hint.Errorf("start `walferry run`, then run `walferry "+w.Command+"` again. If it is running, `walferry status` says why it has halted",
				"table %s has rows that are not delivered, and nobody polls it", behind.SQLName())
		case r.Held:
			remind()
		case !said && w.Say != nil:
			said = true
			w.Say(fmt.Sprintf("nobody polls table %s: start `walferry run`. %s waits for it up to %s", behind.SQLName(), w.Command, w.Timeout))
		}
		if err = sleep(ctx, awaitEvery, nil); err == nil {
			r, err = s.db.Entry.Read(ctx, conn)
		}
	}
	return err
}

// RowUse implements source.Source.
func (Source) RowUse(t *config.Outbox) (order string, progress config.ProgressOptions) {
	return cmp.Or(t.OrderColumn, t.Columns[decode.RoleID]), t.Progress
}

// Target implements source.Source.
func (s Source) Target() flow.Target {
	return flow.Target{
		Deployment: database.DeploymentOf(s.of), Connect: s.db.Connect, Patience: flow.Patience(max(s.db.Interval, s.db.Lease) + s.db.SaveEvery),
		Rows: func(ctx context.Context, conn *pgx.Conn) (*flow.Rows, error) {
			r, waits, err := s.db.Backlog(ctx, conn)
			if !r.Held {
				r.Holder = ""
			}
			if errors.Is(err, ErrLocked) {
				return &flow.Rows{Wait: true, Writes: r.Writes, Holder: r.Holder, Locked: err.Error()}, nil
			}
			return &flow.Rows{Wait: waits, Writes: r.Writes, Holder: r.Holder}, err
		},
	}
}

// ErrNoTrigger is the cause of an error if a table lacks the trigger that progress by snapshot needs.
var ErrNoTrigger = errors.New("the trigger is missing")

// IsMissing reports whether err says that the progress, a table or its trigger does not exist.
func IsMissing(err error) bool {
	return match.Is(ErrNotSetUp, replication.ErrNoTable, ErrNoTrigger)(err)
}

// Inspect implements source.Source.
func (s Source) Inspect(ctx context.Context, conn *pgx.Conn) (*source.Damage, error) {
	_, values, cause := s.Verify(ctx, conn)
	gap, isGap := errors.AsType[*GapError](cause)
	repairable := IsMissing(cause) || (isGap && !gap.Configured)
	if !repairable {
		return nil, cause
	}
	d := &source.Damage{Cause: cause, Kind: flow.Gone, Unbounded: true}
	if errors.Is(cause, ErrNotSetUp) {
		if state.ProgressCopyKey.In(values, s.of.CheckpointKey()) == nil {
			d.Kind = flow.NeverSetUp
		}
		return d, nil
	}
	replaced, err := New(s.of).AnyReplaced(ctx, conn)
	if err != nil {
		return nil, err
	}
	d.Unbounded = replaced
	switch {
	case isGap:
		d.Kind = flow.Gap
	case !replaced:
		d.Kind = flow.Incomplete
	}
	return database.NoteMigration(ctx, s.of, conn, d), nil
}

// Removals implements source.Source.
func (s Source) Removals(ctx context.Context, d source.Drop) ([]source.Removal, error) {
	r, err := s.db.Entry.Read(ctx, d.Conn)
	switch {
	case errors.Is(err, ErrNotSetUp):
		return nil, nil
	case r.Switched != "": // the stored values may be those of the slot
		return nil, r.Ended()
	case r.Held:
		return nil, hint.Errorf("stop `walferry run` first, every instance of it. After a kill, wait for poll.lease", "%s polls", r.Holder)
	case err != nil && r.Version == 0:
		return nil, err
	}
	lost := "a later walferry publishes all rows that are not marked or deleted, and takes the others for delivered"
	switch open, err := s.openLetters(ctx, d, &r); {
	case errors.As(err, new(*GapError)) && !d.Tables:
		return nil, err
	case err != nil:
		lost += ". It is not known whether some of them are open dead letters"
	case open > 0 && !d.Tables:
		return nil, hint.Errorf("`walferry dlq list` shows them, and `walferry dlq retry` publishes or discards them",
			"nothing was dropped: %d dead {letter is|letters are} open, and a later walferry may take {its row|their rows} for delivered", open)
	case open > 0:
		lost = plural.Sprintf("%d dead {letter is|letters are} open", open)
	case !d.Tables:
		switch t, err := s.doubtedMarks(ctx, d.Conn); {
		case err != nil:
			lost += ". It is not known whether the broker has lost some of them"
		case t != nil:
			return nil, hint.Errorf(delivery.HowToSettle,
				"nothing was dropped: marked rows of table %s are not known to be delivered, and a later walferry would take them for delivered", t.SQLName())
		}
	}
	remove := func(ctx context.Context) error { return s.db.Entry.Remove(ctx, d.Conn) }
	return []source.Removal{{What: "the progress of polling in schema walferry_poll", Lost: lost, Do: remove, Essential: true}}, nil
}

// openLetters counts the open dead letters. It fails if the store may not have those of r.
func (s Source) openLetters(ctx context.Context, d source.Drop, r *Record) (int64, error) {
	if err := d.CheckOwner(ctx); errors.As(err, new(*source.ForeignError)) {
		return 0, err
	}
	values, err := s.db.Values(ctx)
	if err != nil {
		return 0, err
	}
	if err := s.db.checkLetters(r, values); err != nil {
		return 0, err
	}
	counts, err := delivery.Count(ctx, s.of, nil)
	return counts.Open, err
}

// doubtedMarks returns a table whose marked rows are in doubt, or nil. Its marks outlast a drop, and the doubt does not.
func (s Source) doubtedMarks(ctx context.Context, conn *pgx.Conn) (*Table, error) {
	if !slices.ContainsFunc(s.db.Tables, func(t Table) bool { return t.Progress.Marks() }) {
		return nil, nil
	}
	r, values, err := s.db.Look(ctx, conn)
	if err != nil {
		return nil, err
	}
	evidence, err := delivery.Open(ctx, s.of, delivery.StreakOf(s.of, s.db.ProofOf(&r, values)))
	if err != nil {
		return nil, err
	}
	defer evidence.Close()
	for i := range s.db.Tables {
		t := &s.db.Tables[i]
		if !t.Progress.Marks() || !evidence.Doubts(t.Name()) {
			continue
		}
		if has, known, err := t.hasRow(ctx, conn, t.At(r.Places[t.Name()]).Delivered()); has || !known || err != nil {
			return t, err
		}
	}
	return nil, nil
}

// DropTable drops an outbox table. It also drops the functions of polling's triggers on it, unless another table uses them or another role owns them.
func DropTable(ctx context.Context, conn *pgx.Conn, t replication.Table) error {
	return searchpath.Exec(ctx, conn, "do "+literal(fmt.Sprintf(`declare functions oid[]; unused regprocedure;
	begin
		select pg_catalog.array_agg(tgfoid) into functions from pg_catalog.pg_trigger join pg_catalog.pg_proc p on p.oid = tgfoid
			where tgrelid = %s::regclass::oid and tgname in (%s, %s) and pg_catalog.starts_with(proname, tgname);
		drop table %s;
		for unused in select oid from pg_catalog.pg_proc p where oid = any(functions) and pg_has_role(proowner, 'usage')
			and not exists (select from pg_catalog.pg_trigger where tgfoid = p.oid)
		loop
			execute 'drop function ' || unused::text;
		end loop;
	end`, literal(t.String()), literal(stampTrigger), literal(notifyTrigger), t)))
}

// Status implements source.Source.
func (s Source) Status(ctx context.Context, running *monitor.Status) (status source.Status, err error) {
	look := &status.Look
	look.Polls = true
	err = s.of.PG.With(ctx, func(conn *pgx.Conn) error {
		r, err := s.db.Entry.Read(ctx, conn)
		if err != nil {
			return err
		}
		status.Polling, err = s.count(ctx, conn, &r)
		if err != nil {
			return err
		}
		look.Holder = status.Polling.Holder
		look.Waits = status.Polling.Waiting > 0
		untold := running == nil || running.Progress.Blank()
		if untold && r.Held && look.Waits {
			s.observe(ctx, conn, &r, look)
		}
		return nil
	})
	return status, err
}

// count checks the tables against r, and counts the rows that are not delivered.
func (s Source) count(ctx context.Context, conn *pgx.Conn, r *Record) (*source.PollingStatus, error) {
	if err := r.Ended(); err != nil {
		return nil, err
	}
	db, p := s.db, &source.PollingStatus{}
	if r.Held {
		p.Holder = r.Holder
	}
	if err := db.Inspect(ctx, conn); err != nil {
		return nil, err
	}
	if err := db.Check(ctx, conn, r, nil); err != nil {
		return nil, err
	}
	for i := range db.Tables {
		t := &db.Tables[i]
		waiting, err := t.At(r.Places[t.Name()]).Waiting(ctx, conn)
		if err != nil {
			return nil, err
		}
		held, err := t.HeldBack(ctx, conn)
		if err != nil {
			return nil, err
		}
		p.Waiting, p.HeldBack = p.Waiting+waiting, p.HeldBack+held
		for _, f := range t.At(r.Places[t.Name()]).Notices() {
			p.Warnings = append(p.Warnings, f.Found+": "+f.Why+" (hint: "+strings.Join(f.Cure, " ")+")")
		}
	}
	return p, nil
}

// observe waits for the instance that holds the lease in first to store progress.
func (s Source) observe(ctx context.Context, conn *pgx.Conn, first *Record, look *flow.Look) {
	for began := time.Now(); time.Since(began) < flow.LookFor; wait.For(ctx, 100*time.Millisecond) {
		now, err := s.db.Entry.Read(ctx, conn)
		if err != nil {
			look.Problem = err.Error()
			return
		}
		if now.Writes != first.Writes {
			look.Moves = true
			return
		}
	}
	if usual := s.db.Interval + min(s.db.SaveEvery, s.db.Lease); usual <= flow.LookFor/2 {
		look.Still = flow.LookFor
	}
}

// Owns implements source.Source. The evidence is the progress copy.
func (s Source) Owns(ctx context.Context, conn *pgx.Conn, values state.Values) (bool, error) {
	w := s.db.progressCopy(values)
	if w.Record == "" {
		return false, nil
	}
	switch r, err := s.db.Entry.Find(ctx, conn); {
	case err != nil:
		return false, err
	case r == nil || r.ID != w.Record:
		return false, &source.ForeignError{Reason: "they are of another polled database, or of a schema walferry_poll that was dropped"}
	case r.Writes < w.Writes:
		return false, &source.ForeignError{Reason: "they are ahead of this database, which was restored or is a copy"}
	}
	return true, nil
}

// Writer implements source.Source. It is the ID of the Record that the values are about.
func (s Source) Writer(values state.Values) string {
	return cmp.Or(s.db.progressCopy(values).Record, "unknown")
}

// Proof implements source.Source.
func (s Source) Proof(ctx context.Context) (source.Proof, error) {
	conn, err := s.db.Connect(ctx)
	if err != nil {
		return source.Proof{}, err
	}
	defer pg.Disconnect(ctx, conn)
	r, values, err := s.db.Look(ctx, conn)
	if err != nil {
		return source.Proof{Rows: &source.RowProof{Problem: err}, Polled: true}, nil
	}
	return s.db.ProofOf(&r, values), nil
}

// ProofAfter implements source.Source. The values must match the Record, so it reads both.
func (s Source) ProofAfter(ctx context.Context, _ state.Values, _ string) (source.Proof, error) {
	return s.Proof(ctx)
}

// Withheld implements source.Source.
func (s Source) Withheld(ctx context.Context) (map[string]string, error) {
	conn, err := s.db.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer pg.Disconnect(ctx, conn)

	classes := map[string]string{}
	for i := range s.db.Tables {
		t := &s.db.Tables[i]
		if !t.Progress.Marks() {
			continue
		}
		if err := t.refresh(ctx, conn); err != nil {
			return nil, err
		}
		classes[t.Name()] = t.At(Place{}).withheldClass()
	}
	return classes, nil
}

// AwaitProof implements source.Source. Each row shows whether it is delivered. So it needs a bridge, and fails during a pause, only if all
// is true and rows are pending.
func (s Source) AwaitProof(ctx context.Context, conn *pgx.Conn, w source.Wait, all bool) (now source.Moment, p source.Proof, err error) {
	from := s.of.Source()
	now, _, err = from.Verify(ctx, conn)
	if err == nil && all && from.Await(ctx, conn, now, source.Wait{}) != nil {
		err = halt.AwaitBridge(ctx, s.of, conn, now, w)
	}
	if err == nil {
		p, err = from.Proof(ctx)
	}
	return now, p, err
}

// Passed implements source.Source.
func (Source) Passed(state.Values) (*checkpoint.Checkpoint, error) {
	return &checkpoint.Checkpoint{}, nil
}

// ReadServer implements source.Source.
func (Source) ReadServer(ctx context.Context, conn *pgx.Conn) (replication.Server, error) {
	return ReadServer(ctx, conn)
}

// The progress copy is a poller's checkpoint. Its timeline tells an old primary from a promoted server.
// The role of a poller cannot read a server's history, so only the numbers are compared.

// Timeline implements source.Source.
func (s Source) Timeline(values state.Values) pg.Timeline {
	return s.db.progressCopy(values).timeline()
}

// CheckTimeline implements source.Source.
func (s Source) CheckTimeline(_ context.Context, values state.Values, _ pg.Target, server pg.Timeline) error {
	if stored := s.Timeline(values); server.Before(stored) {
		return oldPrimaryGap(stored, server)
	}
	return nil
}

// Counts implements source.Source. A row is counted in the transaction that makes it look delivered, so there is nothing to wait for.
func (s Source) Counts(ctx context.Context, conn *pgx.Conn, _ source.Wait, _ bool) (audit.Counts, error) {
	counts := audit.Counts{Totals: map[audit.Key]*audit.Totals{}, Delivered: map[audit.Key]string{}}
	r, _, err := s.db.Look(ctx, conn)
	if err != nil {
		return counts, err
	}
	for i := range s.db.Tables {
		t := &s.db.Tables[i]
		rows, key := t.At(r.Places[t.Name()]), audit.KeyOf(t.Name())
		if totals := rows.counted().parse(); totals != nil {
			counts.Totals[key], counts.Delivered[key] = totals, rows.Delivered()
		}
	}
	return counts, nil
}
