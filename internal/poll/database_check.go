package poll

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/state"
)

// Look describes the tables, and returns the Record and the values of the
// Store. Like Check, it fails if the Record no longer belongs to these tables.
func (d *Database) Look(ctx context.Context, conn *pgx.Conn) (r Record, values state.Values, err error) {
	if values, err = d.Values(ctx); err != nil {
		return r, nil, err
	}
	if r, err = d.Entry.Read(ctx, conn); err != nil {
		return r, values, err
	}
	if err := r.Ended(); err != nil {
		return r, values, err
	}
	for i := range d.Tables {
		if err := d.Tables[i].refresh(ctx, conn); err != nil {
			return r, values, err
		}
		if err := d.Tables[i].checkWhere(ctx, conn); err != nil {
			return r, values, err
		}
	}
	err = d.Check(ctx, conn, &r, values)
	return r, values, err
}

// Check fails if r is not the progress of these tables and this configuration.
// The error is a *GapError if a person may accept the difference. The progress
// of a renamed table moves to its new name.
//
// values are those of the Store, or nil if they are not known. Read them before
// r, or hold the lease. Call Inspect first.
func (d *Database) Check(ctx context.Context, conn *pgx.Conn, r *Record, values state.Values) error {
	gaps, err := d.gaps(ctx, conn, r, values)
	if err != nil || len(gaps) == 0 {
		return err
	}
	return together(gaps)
}

// gaps returns each reason why polling cannot simply continue from r.
func (d *Database) gaps(ctx context.Context, conn *pgx.Conn, r *Record, values state.Values) ([]*GapError, error) {
	d.follow(r.Places)
	d.doubtParts(r)
	if d.progressCopy(values).Timeline != 0 { // otherwise the server may refuse to tell it
		if err := d.readTimeline(ctx, conn); err != nil {
			return nil, err
		}
	}
	edits, err := d.editGaps(ctx, conn, r, values)
	if err != nil {
		return nil, err
	}
	gaps := slices.Concat([]*GapError{d.restoreGap(r, values)}, edits, []*GapError{d.storeGap(r, values)})
	return slices.DeleteFunc(gaps, func(gap *GapError) bool { return gap == nil }), nil
}

// storeGap detects a store that was replaced by an empty one of the same name.
// Its dead letters are gone, and their rows would look delivered. It returns
// nil if there is no sign of that.
func (d *Database) storeGap(r *Record, values state.Values) *GapError {
	samePlace := r.usedLetters() != "" && r.Letters == d.Letters
	expectsCopy := r.Witnessed && d.Store != nil && values != nil
	if !samePlace || !expectsCopy || d.progressCopy(values).Record != "" {
		return nil
	}
	return &GapError{
		Reason: "the dead letters were kept in " + r.Letters + ", but " + d.Store.Place() + " knows nothing of this database: it is on another server, or was deleted",
		Hint:   "if the address is wrong, correct it. Otherwise " + hint.Restore,
		doubts: true,
	}
}

// restoreGap detects a database that was restored or moved. It returns nil if
// there is no sign of that.
func (d *Database) restoreGap(r *Record, values state.Values) *GapError {
	for i := range d.Tables {
		if t := &d.Tables[i]; t.At(r.Places[t.Name()]).moved() {
			return &GapError{
				Reason: "table " + t.SQLName() + " was restored, replaced or moved to another cluster since its progress was stored: its transaction IDs may mean something else",
				Hint:   ifCopy + d.adviceForMoved() + " It needs UPDATE on the table, or --admin-dsn. Rows that were not copied are lost",

				restored: true,
			}
		}
	}
	const accept = ifCopy + afterRepair
	switch w := d.progressCopy(values); {
	case w.Record == "":
	case w.Record != r.ID:
		return &GapError{restored: true, Hint: accept, Reason: d.Store.Place() + " knows another progress than this database has: it is another database, or schema walferry_poll was created again"}
	case d.timeline.Before(w.timeline()):
		return oldPrimaryGap(w.timeline(), d.timeline)
	case w.Writes > r.Writes:
		return &GapError{
			Reason: "the progress in Postgres is older than its copy in " + d.Store.Place() + ": the server was restored, is a clone, or has lost commits in a failover",
			Hint:   accept,

			restored: true,
			promoted: w.timeline().Before(d.timeline),
		}
	}
	return nil
}

// adviceForMoved names the command that continues with a table that has moved.
// A repair needs a Store.
func (d *Database) adviceForMoved() string {
	if d.Store == nil {
		return edit.AcceptGap + ", which keeps what is delivered, and has the rest published."
	}
	return "`walferry repair` keeps what is delivered, and has the rest published or leaves it out."
}

// editGaps returns the edits of the configuration that may lose events, and
// that a person may accept. It fails for an edit that is always refused.
func (d *Database) editGaps(ctx context.Context, conn *pgx.Conn, r *Record, values state.Values) (gaps []*GapError, _ error) {
	left, err := d.leftTables(ctx, conn, r.Places)
	if err != nil {
		return nil, err
	}
	found := d.deployment(r, left, values, d.systemID())
	if found.Polling.Left, err = leftWithRows(ctx, conn, left); err != nil {
		return nil, err
	}
	if found.Polling.Tables, err = d.polledTables(ctx, conn, r.Places); err != nil {
		return nil, err
	}
	differences := edit.Compare(d.File(), found)
	for _, refusal := range differences.With(edit.Refused) {
		gaps = append(gaps, &GapError{Reason: refusal.Reason, Hint: refusal.Next, Configured: true, doubts: refusal.Doubts, foreign: refusal.Foreign})
	}
	return gaps, differences.Err(true)
}

// checkLetters fails if the dead letters may be in a place that this
// configuration does not read.
func (d *Database) checkLetters(r *Record, values state.Values) error {
	if gap := d.storeGap(r, values); gap != nil {
		return gap
	}
	return edit.Compare(d.File(), edit.Deployment{Polling: edit.Polling{Letters: r.usedLetters()}}).Err(false)
}

// follow moves the Place of each renamed table to its present name. Call
// Describe first.
func (d *Database) follow(places Places) {
	for i := range d.Tables {
		t := &d.Tables[i]
		for name, p := range maps.Clone(places) {
			if name == t.Name() || t.OID == 0 || !t.is(p) {
				continue
			}
			if other, ok := places[t.Name()]; ok { // it may be that of a later table
				places[fmt.Sprintf("%s/%d", t.Name(), other.OID)] = other
			}
			places[t.Name()] = p
			delete(places, name)
		}
	}
}

// findRival looks for a poller with another name that competes for the rows of
// a table. If two pollers mark rows, each publishes only some of them, and does
// not know the other's dead letters. A poller that deletes rows does not wait
// for one that polls by snapshot.
//
// does says what the rival does to the rows, for a message.
func (d *Database) findRival(ctx context.Context, conn *pgx.Conn, t *Table) (name, does string, _ error) {
	var rival string // the condition on the other's Place
	switch {
	case t.Progress.By == config.ByDelete:
		rival = `value ?| array['polled', 'marked']`
		does = "polled"
	case t.Progress.Marks():
		rival = `value ? 'marked'`
		does = "marked"
	default:
		rival = `value @> '{"polled": true, "way": {"by": "delete"}}'`
		does = "deleted"
	}
	rows, err := run(ctx, conn, fmt.Sprintf(`select name from walferry_poll.pollers, jsonb_each(progress) where name <> %s and switched is null
		and %s and (key = %s or value @> jsonb_build_object('system_id', %s, 'oid', %d))`,
		literal(d.Entry.Name), rival, literal(t.Name()), literal(t.SystemID), t.OID))
	if err != nil || len(rows) == 0 {
		return "", "", d.Entry.explain(conn, err)
	}
	return string(rows[0][0]), does, nil
}

// doubtParts looks for partitions whose rows may wrongly count as delivered. If
// there are any, it gives r a new Doubt, and returns the reasons.
//
// The new Doubt depends only on r and the catalog. So a command that runs
// before the next poller computes the value which that poller will store.
func (d *Database) doubtParts(r *Record) (reasons []string) {
	hash := fnv.New64a()
	for i := range d.Tables {
		t := &d.Tables[i]
		p := r.Places[t.Name()]
		if why := t.At(p).whyDoubted(); why != "" {
			reasons = append(reasons, why)
			_, _ = fmt.Fprint(hash, t.Parts, p.Done) // a hash has no errors
		}
	}
	if len(reasons) > 0 {
		earlier, _, _ := strings.Cut(r.Doubt, "/")
		r.Doubt = fmt.Sprintf("%s/%x", earlier, hash.Sum64())
	}
	return reasons
}

// Doubt records that rows which count as delivered may have been lost. It needs
// no lease.
func (d *Database) Doubt(ctx context.Context) error {
	conn, err := d.Connect(ctx)
	if err != nil {
		return err
	}
	defer pg.Disconnect(ctx, conn)
	_, err = run(ctx, conn, writing+"update walferry_poll.pollers set "+newDoubt+" where name = "+literal(d.Entry.Name))
	return d.Entry.explain(conn, err)
}

// replaced returns the tables that are gone, or whose stored progress is that
// of another table or cluster.
func (d *Database) replaced(ctx context.Context, conn *pgx.Conn, r *Record) (tables []*Table, err error) {
	for i := range d.Tables {
		if _, err := d.Tables[i].Describe(ctx, conn); err != nil {
			return nil, err
		}
	}
	d.follow(r.Places)
	for i := range d.Tables {
		t := &d.Tables[i]
		if p := r.Places[t.Name()]; p.Polled && !t.is(p) {
			tables = append(tables, t)
		}
	}
	return tables, nil
}

// AnyReplaced reports whether a table that was polled is gone, restored or
// replaced.
func (d *Database) AnyReplaced(ctx context.Context, conn *pgx.Conn) (bool, error) {
	r, err := d.Entry.Read(ctx, conn)
	if err != nil {
		return false, err
	}
	tables, err := d.replaced(ctx, conn, &r)
	return len(tables) > 0, err
}

// ForgetReplaced deletes the progress of the tables that were replaced, so that
// SkipOlder takes them for new ones.
func (d *Database) ForgetReplaced(ctx context.Context, conn *pgx.Conn) error {
	lease, err := d.Seize(ctx, conn, "walferry repair")
	if err != nil {
		return err
	}
	defer func() { _ = lease.Release(ctx, conn) }() // else it expires
	tables, err := d.replaced(ctx, conn, &lease.Record)
	if err != nil {
		return err
	}
	for _, t := range tables {
		delete(lease.Places, t.Name())
	}
	return lease.Save(ctx, conn)
}

// Preview counts the rows that polling publishes once a repair has accepted the
// gap. It also names the tables that have progress of their own.
func (d *Database) Preview(ctx context.Context, conn *pgx.Conn) (pending source.RowCount, recorded []string, err error) {
	r, err := d.Entry.Read(ctx, conn)
	if err != nil && !errors.Is(err, ErrNotSetUp) {
		return 0, nil, err
	}
	if _, err := d.replaced(ctx, conn, &r); err != nil {
		return 0, nil, err
	}
	for i := range d.Tables {
		t := &d.Tables[i]
		if t.OID == 0 { // it does not exist
			continue
		}
		p := r.Places[t.Name()]
		condition := t.At(p).Pending()
		if t.At(p).moved() {
			condition = t.pendingAfterMove(p)
		}
		n, err := t.count(ctx, conn, "", condition)
		if err != nil {
			return 0, nil, err
		}
		pending += n
		if p.Polled && t.is(p) {
			recorded = append(recorded, t.Name())
		}
	}
	return pending, recorded, nil
}
