package poll

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/sink"
)

var (
	// ErrHeld reports that another process has the lease.
	ErrHeld = source.Held(errors.New("another instance holds the lease"))
	// ErrLost reports that a Lease has ended. Nothing was written.
	ErrLost = source.Restart(errors.New("the lease has ended: another process has taken it, or Postgres has restarted"))
	// ErrSwitched is the cause of an error after Lease.Fence.
	ErrSwitched = errors.New("polling has ended permanently: the database was switched to the WAL")
)

// lostState is the SQLSTATE by which a write reports ErrLost.
const lostState = "WF001"

// Lease is the permission to publish and to write progress. It ends when another process takes it, which that may do Poll.Lease after the last write.
// Each write checks that, so no clock decides whether a write counts. A Lease belongs to no connection. It is not safe for concurrent use.
type Lease struct {
	Record // as it was when the lease was taken; Writes is kept up to date

	db     *Database
	doubts []string // why Claim has stored a Doubt
}

// awaitEvery is how often AwaitFree looks at the lease.
const awaitEvery = 250 * time.Millisecond

// sleep waits for d, or for a signal.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
	case <-wake:
	}
	return nil
}

// held is an SQL condition: the lease is ours, and the server has run since we took it.
func (l *Lease) held() string {
	return fmt.Sprintf("exists (select from walferry_poll.running r where r.name = %s and r.epoch = %d and r.server_started = pg_postmaster_start_time())",
		literal(l.db.Entry.Name), l.Epoch)
}

// update returns statements that change the record, and abort their transaction unless the lease is ours. Until that ends, nobody can take the lease.
func (l *Lease) update(set string) string {
	return "select " + l.passUpdate(set) + ";" + runUpdate
}

// passUpdate returns the SQL expression that tells runUpdate what to change.
func (l *Lease) passUpdate(set string) string {
	return setLocal("walferry.update", fmt.Sprintf("update walferry_poll.pollers set %s where name = %s and epoch = %d and %s",
		set, literal(l.db.Entry.Name), l.Epoch, l.held()))
}

var runUpdate = "do " + literal(`declare changed bigint; begin
		execute current_setting('walferry.update');
		get diagnostics changed = row_count;
		if changed = 0 then raise 'the lease of walferry has ended' using errcode = '`+lostState+`'; end if;
	end`) + ";"

// saving returns the statements of Save.
func (l *Lease) saving(p Places, writes int64) string { return l.update(l.progress(p, writes)) }

// progress returns the assignments that store the progress and extend the lease.
func (l *Lease) progress(p Places, writes int64) string {
	text, _ := json.Marshal(p) // marshaling strings and numbers cannot fail
	return fmt.Sprintf("expires = %s, progress = %s, writes = %d", l.db.expires(), literal(string(text)), writes)
}

func (l *Lease) write(ctx context.Context, conn *pgx.Conn, sql string) error {
	_, err := run(ctx, conn, writing+sql)
	return l.db.Entry.explain(conn, err)
}

// Renew extends the lease. Like each write, it fails with ErrLost if the lease has ended.
func (l *Lease) Renew(ctx context.Context, conn *pgx.Conn) error {
	return l.write(ctx, conn, l.update("expires = "+l.db.expires()))
}

// Keep renews the lease on a connection of its own, until ctx ends. It may run beside the other methods.
func (l *Lease) Keep(ctx context.Context) error {
	conn, err := l.db.Connect(ctx)
	if err == nil {
		defer pg.Disconnect(ctx, conn)
	}
	for err == nil && sleep(ctx, l.db.Lease/renewals, nil) == nil {
		renewing, cancel := context.WithTimeout(ctx, writeTimeout)
		err = l.Renew(renewing, conn)
		cancel()
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// Save stores l.Places, and extends the lease.
func (l *Lease) Save(ctx context.Context, conn *pgx.Conn) error {
	return l.write(ctx, conn, l.saving(l.Places, l.Writes))
}

// Release lets another process take the lease at once.
func (l *Lease) Release(ctx context.Context, conn *pgx.Conn) error {
	return l.write(ctx, conn, l.update("expires = clock_timestamp()"))
}

// abandon tries to release the lease of a session that was not opened. If the failed step has closed conn, it uses a new connection.
func (l *Lease) abandon(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishTimeout)
	defer cancel()
	if conn.IsClosed() {
		var err error
		if conn, err = l.db.Connect(ctx); err != nil {
			return
		}
		defer pg.Disconnect(ctx, conn)
	}
	_ = l.Release(ctx, conn) // else it expires
}

// Fence ends polling permanently: from now on Acquire fails with ErrSwitched. It stores note, which must not be empty, as Record.Switched.
// A later call replaces the note.
func (l *Lease) Fence(ctx context.Context, conn *pgx.Conn, note string) error {
	err := l.write(ctx, conn, l.update("switched = "+literal(note)))
	if err == nil {
		l.Switched = note
	}
	return err
}

// asked ends Record.Holder while another process waits for the lease. The holder then stops in order, so that nothing is published twice.
const asked = ", asked to hand over"

// askEvery is shorter than the pauses of other instances, which may otherwise get the lease first.
const askEvery = 25 * time.Millisecond

// Pass stores that all pending rows of a snapshot are delivered, in the tables whose progress is kept by snapshot. It writes to no outbox table.
func (l *Lease) Pass(ctx context.Context, conn *pgx.Conn, s *table.Snapshot) error {
	l.Places.forgetTotals() // they lack these rows, and polling may continue if the switch fails
	l.Writes++
	err := s.With(func(seen *pgx.Conn) error {
		for i := range l.db.Tables {
			t := &l.db.Tables[i]
			if t.Progress.Marks() {
				continue
			}
			p := l.Places[t.Name()]
			sql := fmt.Sprintf("select greatest(pg_catalog.max(%s), %d), %s from %s", column(t.order()), p.High, t.partsSQL(), t.from())
			p.Next, p.NextParts = s.XIDs, nil
			if err := searchpath.QueryRow(ctx, seen, sql).Scan(&p.High, &p.NextParts); err != nil {
				return t.explain(seen, err)
			}
			p.closeWindow()
			l.Places[t.Name()] = p
		}
		return nil
	})
	if err != nil {
		return err
	}
	return l.Save(ctx, conn)
}

// MarkPending is Pass for the other tables. It returns how many rows could not be marked, because they are locked.
func (l *Lease) MarkPending(ctx context.Context, conn *pgx.Conn, s *table.Snapshot) (unmarked int, err error) {
	l.Places.forgetTotals()
	err = s.With(func(seen *pgx.Conn) error {
		for i := range l.db.Tables {
			if t := &l.db.Tables[i]; t.Progress.Marks() {
				n, err := l.markSeen(ctx, conn, seen, t)
				unmarked += n
				if err != nil {
					return errors.New(marker{t}.describeFailure(err))
				}
			}
		}
		return nil
	})
	return unmarked, err
}

// markSeen marks the rows that are pending in the transaction of seen.
func (l *Lease) markSeen(ctx context.Context, conn, seen *pgx.Conn, t *Table) (unmarked int, err error) {
	if err := l.noteFirstMark(ctx, conn, t); err != nil {
		return 0, err
	}
	err = searchpath.Exec(ctx, seen, "declare pending no scroll cursor for select "+versionColumns+" from "+t.from()+" where "+t.unmarked("t."))
	for err == nil {
		var rows [][][]byte
		rows, err = run(ctx, seen, fmt.Sprintf("fetch %d from pending", l.db.Batch))
		if len(rows) == 0 {
			_, closed := run(ctx, seen, "close pending")
			return unmarked, cmp.Or(err, closed)
		}
		var ids []rowID
		for _, row := range rows {
			ids = append(ids, parseRowID(row))
		}
		if rows, err = run(ctx, conn, writing+l.saving(l.Places, l.Writes)+marker{t}.markSQL(conn, ids, "")); err == nil {
			var m marked
			m, err = parseMarked(rows)
			unmarked += len(m.Locked)
		}
	}
	return unmarked, err
}

// GapError reports that the stored progress may not be that of this database's rows.
type GapError struct {
	Reason, Hint string

	// Configured says that a change of the configuration has caused the gap, and not damage to the database or the store.
	Configured bool

	doubts   bool // once it is accepted, no row is known to be delivered
	restored bool // the database may have lost commits
	foreign  bool // as configchange.Difference.Foreign

	oldPrimary bool // the server is on an earlier timeline than the progress copy
	promoted   bool // the only gap is that a promotion has set the progress back
}

func (e *GapError) Error() string { return e.Reason }

// Is reports whether the gap is an configchange.ErrRefused.
func (e *GapError) Is(target error) bool { return e.foreign && target == configchange.ErrRefused }

// Doubts reports whether no row is known to be delivered once the gap is accepted.
func (e *GapError) Doubts() bool { return e.doubts }

// Restored reports whether the database may have been restored to an earlier time.
func (e *GapError) Restored() bool { return e.restored }

// Class implements source.Classified.
func (e *GapError) Class() (sink.Class, string) { return source.Gap, e.Hint }

const (
	ifCopy      = "if this is a copy and the original is in use, give this one a `name` of its own. Otherwise "
	afterRepair = "after `walferry repair`, walferry publishes all rows that this server has as not delivered. " +
		"Consumers may have events that it has lost, and may see their ids again"
)

// together returns one error for all gaps, because one flag accepts them all.
func together(gaps []*GapError) *GapError {
	all := *gaps[0]
	for _, gap := range gaps[1:] {
		all.Reason, all.doubts = all.Reason+". Also, "+gap.Reason, all.doubts || gap.doubts
		all.Configured = all.Configured || gap.Configured
		all.foreign = all.foreign || gap.foreign
		all.promoted = false
	}
	return &all
}

// Begin is Check and Claim. If accept is true, it mends a gap, so that Check passes, and returns that gap.
func (l *Lease) Begin(ctx context.Context, conn *pgx.Conn, values state.Values, accept bool) (accepted *GapError, err error) {
	if err := l.db.readTimeline(ctx, conn); err != nil {
		return nil, err
	}
	err = l.db.Check(ctx, conn, &l.Record, values)
	if gap, ok := errors.AsType[*GapError](err); ok {
		if err := l.Renew(ctx, conn); err != nil || !accept { // if we were frozen, the progress copy may be that of a successor
			return nil, cmp.Or(err, error(gap))
		}
		accepted, err = gap, l.accept(ctx, conn, values, gap)
	}
	stored := l.db.progressCopy(values)
	isOutdated := accepted != nil || stored.Record == "" || stored.timeline() != l.db.timeline
	if err == nil && isOutdated {
		err = l.saveCopy(ctx)
	}
	if err != nil {
		return nil, err
	}
	if err := l.write(ctx, conn, l.update(fmt.Sprintf("witnessed = %t", l.db.Store != nil))); err != nil {
		return nil, err
	}
	return accepted, l.Claim(ctx, conn)
}

// acceptedWrites is how far accept advances Record.Writes, so that no process of the lost history can write a higher progress copy.
const acceptedWrites = 1 << 32

// accept makes the progress that of this database. For a table that has moved, conn needs UPDATE on it.
func (l *Lease) accept(ctx context.Context, conn *pgx.Conn, values state.Values, gap *GapError) error {
	l.Places.forgetTotals()
	d, sql := l.db, l.saving(l.Places, l.Writes) // restamp reads the progress again
	if gap.doubts {
		sql += l.update(newDoubt)
	}
	if err := l.write(ctx, conn, sql); err != nil {
		return err
	}
	for i := range d.Tables {
		if t := &d.Tables[i]; t.At(l.Places[t.Name()]).moved() {
			if err := l.restamp(ctx, conn, t); err != nil {
				return err
			}
		}
	}
	if err := l.moveDestination(ctx, values); err != nil {
		return err
	}
	l.Writes = max(l.Writes, d.progressCopy(values).Writes) + acceptedWrites
	return l.Save(ctx, conn)
}

// restamp translates the progress of a table into this cluster's transaction IDs. While nobody can write to it, the present snapshot becomes
// the progress. Rows that are not delivered get an ID after that, and the others one before it.
func (l *Lease) restamp(ctx context.Context, conn *pgx.Conn, t *Table) error {
	p := l.Places[t.Name()]
	pending := t.pendingAfterMove(p)
	const before = "current_setting('walferry.before')"
	_, err := runWithRolePath(ctx, conn, writing+fmt.Sprintf(`set local lock_timeout = '10s'; lock %s in exclusive mode;
		select set_config('walferry.before', pg_current_snapshot()::text, true);
		update %s set %s = case when %s then pg_current_xact_id() else '1' end where %[4]s or not %s;`,
		t.SQLName(), t.from(), pg.QuoteIdentifier(t.Progress.Column), pending, t.xid().visible(before+"::pg_snapshot"))+
		l.update(fmt.Sprintf("progress = progress || pg_catalog.jsonb_build_object(%s, "+
			"pg_catalog.jsonb_build_object('system_id', %s, 'oid', %d, 'done', %s, 'skipped', %d, 'high', %s))",
			literal(t.Name()), literal(t.SystemID), t.OID, before, p.Skipped, fmt.Sprintf("least(%d, (select max(%s) from %s))", p.High, column(t.order()), t.from()))))
	if match.SQLState(pgerrcode.InsufficientPrivilege)(err) {
		return hint.Errorf("let the table's owner grant UPDATE to walferry's role, or repeat the command with --admin-dsn",
			"the role may not update table %s, whose rows need this cluster's transaction IDs", t.SQLName())
	}
	if err != nil {
		return t.explain(conn, err)
	}
	r, err := l.db.Entry.Read(ctx, conn)
	l.Places = r.Places
	return err
}

// Claim stores which tables are polled, and how, and where the dead letters are. Call Check first.
func (l *Lease) Claim(ctx context.Context, conn *pgx.Conn) error {
	l.db.follow(l.Places)
	doubt := ""
	l.doubts = l.db.doubtParts(&l.Record)
	if len(l.doubts) > 0 {
		doubt = l.update("doubt = " + literal(l.Doubt))
	}
	places := maps.Clone(l.Places)
	for name, p := range places {
		p.Polled, p.Marked = false, false
		places[name] = p
	}
	for i := range l.db.Tables {
		t := &l.db.Tables[i]
		p := places[t.Name()]
		if t.Progress.Marks() {
			p = Place{Marked: true, FirstMark: p.FirstMark, Vanished: p.Vanished}
		} else {
			p.claimParts(t.Parts)
		}
		p.Counted = t.At(l.Places[t.Name()]).counted()
		p.Polled, p.Way, p.SystemID, p.OID = true, t.way(), t.SystemID, t.OID
		places[t.Name()] = p
	}
	l.Places = places
	return l.write(ctx, conn, l.saving(l.Places, l.Writes)+l.update("letters = "+literal(l.db.Letters))+doubt)
}

// SkipOlder makes the present rows of tables without progress count as delivered, if progress is kept by snapshot. It tells kept of those with progress.
// Call Begin after it.
func (l *Lease) SkipOlder(ctx context.Context, conn *pgx.Conn, kept func(*Table)) error {
	l.db.follow(l.Places)
	for i := range l.db.Tables {
		t := &l.db.Tables[i]
		p := l.Places[t.Name()]
		if p.bySnapshot() {
			kept(t)
		}
		if t.Progress.Marks() || p.bySnapshot() {
			continue
		}
		rows, err := t.query(ctx, conn, "set local lock_timeout = '10s';", fmt.Sprintf("select pg_current_snapshot(), max(%s) from %s", column(t.order()), t.from()))
		if err != nil {
			return t.explain(conn, err)
		}
		p.Done, p.High, p.Parts = string(rows[0][0]), digits(rows[0][1]), t.Parts
		p.Counted = Counted{}
		if rows[0][1] != nil {
			p.Skipped = cmp.Or(p.High, 1) // 0 means that no row was skipped
		}
		l.Places[t.Name()] = p
	}
	return nil
}

// noteFirstMark adds the FirstMark of a table to l.Places, unless it is there. Call it before rows are marked.
func (l *Lease) noteFirstMark(ctx context.Context, conn *pgx.Conn, t *Table) error {
	p := l.Places[t.Name()]
	if p.FirstMark.Table == t.identity() {
		return nil
	}
	rows, err := run(ctx, conn, "select "+table.SnapshotXmax)
	if err == nil {
		p.FirstMark = FirstMark{uint64(digits(rows[0][0])), t.identity()}
		l.Places[t.Name()] = p
	}
	return err
}

// saveCopy writes the progress copy, if there is a Store.
func (l *Lease) saveCopy(ctx context.Context) error {
	d := l.db
	if d.Store == nil {
		return nil
	}
	notes, err := d.Store.Notes()
	if err != nil {
		return err
	}
	defer notes.Close()
	return d.saveCopy(ctx, notes, l.ID, l.Writes)
}

// moveDestination replaces a recorded destination of another kind. Call it when
// a person has accepted that change.
func (l *Lease) moveDestination(ctx context.Context, values state.Values) error {
	d := l.db
	record := d.File().Record
	if was := configchange.RecordIn(values, d.Key, d.systemID()); was == nil || was.Kind == record.Kind {
		return nil
	}
	return state.Put(ctx, d.Store, state.DestinationKey.Of(d.Key), record.Encode(d.systemID()))
}
