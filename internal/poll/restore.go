package poll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// GapError reports that the stored progress may not be that of this database's rows.
type GapError struct {
	Reason, Hint string

	// Configured says that a change of the configuration has caused the gap, and not damage to the database or the store.
	Configured bool

	doubts   bool // once it is accepted, no row is known to be delivered
	restored bool // the database may have lost commits
	foreign  bool // as edit.Difference.Foreign

	oldPrimary bool // the server is on an earlier timeline than the progress copy
	promoted   bool // the only gap is that a promotion has set the progress back
}

func (e *GapError) Error() string { return e.Reason }

// Is reports whether the gap is an edit.ErrRefused.
func (e *GapError) Is(target error) bool { return e.foreign && target == edit.ErrRefused }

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

// moved reports whether the transaction IDs of the rows may not be those that the Place is about.
func (r Rows) moved() bool {
	t, p := r.table, r.place
	return !t.Progress.Marks() && (t.future || p.bySnapshot() && !t.is(p))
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
