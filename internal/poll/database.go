package poll

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Database is a polled database with its tables.
type Database struct {
	config.Poll
	Entry      Entry
	Tables     []Table
	ConnConfig func(context.Context) (pg.Target, error)
	// Store keeps a copy of the progress outside the database, by which a
	// restore is noticed. It may be nil.
	Store     state.Store
	Key       string                   // the keys of the values in Store begin with it
	SaveEvery time.Duration            // checkpoint.interval
	Letters   string                   // where dead letters are kept; "" if nowhere
	File      func() configchange.File // returns the configuration's side of configchange.Compare

	timeline pg.Timeline // of the server; zero until readTimeline has found one
}

// Connect opens a connection that may pass a pooler. It has a time limit,
// because a proxy may accept the connection and never answer.
func (d *Database) Connect(ctx context.Context) (*pgx.Conn, error) { return d.connect(ctx, nil) }

// connect is Connect. If rows is not nil, it shortens rows that are too large
// as they arrive.
func (d *Database) connect(ctx context.Context, rows *table.Abridger) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, downstream.OpenTimeout)
	defer cancel()
	cfg, err := d.ConnConfig(ctx)
	if err != nil {
		return nil, err
	}
	if rows != nil {
		cfg = rows.Configure(cfg)
	}
	return cfg.Connect(ctx, pg.Pooled)
}

// Listen opens a connection that gets the notifications of Poll.Notify. It
// refuses a pooler, which would leave the LISTEN to other clients.
func (d *Database) Listen(ctx context.Context) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, downstream.OpenTimeout)
	defer cancel()
	cfg, err := d.ConnConfig(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := cfg.Connect(ctx, pg.Session)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Exec(ctx, "listen "+pg.QuoteIdentifier(d.Notify)); err != nil {
		pg.Disconnect(ctx, conn)
		return nil, err
	}
	return conn, nil
}

// Inspect reads the Catalog of each table. It fails unless the role of conn can
// poll them all without a loss.
func (d *Database) Inspect(ctx context.Context, conn *pgx.Conn) error {
	for i := range d.Tables {
		if err := d.Tables[i].Inspect(ctx, conn); err != nil {
			return err
		}
	}
	return nil
}

// Queries returns a query for each table, which selects its undelivered rows in
// the order of polling. It includes the rows that progress.where holds back.
// Call Inspect and Check first. The answer stays true only while the caller
// holds the lease.
func (d *Database) Queries(p Places) (queries []table.Query) {
	for i := range d.Tables {
		t := &d.Tables[i]
		q := t.Query
		q.Where, q.OrderColumn = t.At(p[t.Name()]).unsent(), t.order()
		queries = append(queries, q)
	}
	return queries
}

// systemID identifies the cluster. Describe the tables first.
func (d *Database) systemID() string { return d.Tables[0].SystemID }

// readTimeline sets d.timeline. Call Inspect first.
func (d *Database) readTimeline(ctx context.Context, conn *pgx.Conn) error {
	id, err := pg.ReadTimelineID(ctx, conn.PgConn())
	d.timeline = pg.Timeline{}
	if id != 0 {
		d.timeline = pg.Timeline{SystemID: d.systemID(), ID: id}
	}
	return err
}

// Values reads all values of the Store, for Check. The result is never nil.
func (d *Database) Values(ctx context.Context) (values state.Values, err error) {
	if d.Store != nil {
		values, err = d.Store.Read(ctx)
	}
	if values == nil {
		values = state.Values{}
	}
	return values, err
}

// progressCopy returns the copy of the progress that the Store has. It is zero
// if it is missing or cannot be read.
func (d *Database) progressCopy(values state.Values) (w progressCopy) {
	if json.Unmarshal(state.ProgressCopyKey.In(values, d.Key), &w) != nil {
		return progressCopy{}
	}
	return w
}

// saveCopy stores a copy of the progress: the ID of the Record, and how often
// it was written.
func (d *Database) saveCopy(ctx context.Context, notes state.Notes, record string, writes int64) error {
	w := progressCopy{Version: 1, Record: record, Writes: writes, SystemID: d.timeline.SystemID, Timeline: d.timeline.ID}
	value, _ := json.Marshal(w) // marshaling strings and numbers cannot fail
	return notes.Put(ctx, state.ProgressCopyKey.Of(d.Key), value)
}

// Acquire takes the lease if it is free, has expired, or is that of the same
// holder. Otherwise it fails with ErrHeld or ErrSwitched. holder must be unique
// to the process.
func (d *Database) Acquire(ctx context.Context, conn *pgx.Conn, holder string) (*Lease, error) {
	return d.take(ctx, conn, holder, "switched is null and (expires <= clock_timestamp() or holder = "+literal(holder)+")")
}

// Seize takes the lease from any holder, also after Fence. What that holder has
// published and not stored is published again.
func (d *Database) Seize(ctx context.Context, conn *pgx.Conn, holder string) (*Lease, error) {
	return d.take(ctx, conn, holder, "true")
}

// take takes the lease if its row meets an SQL condition. The new epoch is at
// least the present time in microseconds, so that no epoch is used again after
// a restore.
func (d *Database) take(ctx context.Context, conn *pgx.Conn, holder, condition string) (*Lease, error) {
	rows, err := run(ctx, conn, writing+fmt.Sprintf(`with taken as (
			update walferry_poll.pollers set epoch = greatest(epoch + 1, extract(epoch from now()) * 1000000), holder = %s, expires = %s
			where name = %s and version = %d and %s returning *),
		noted as (insert into walferry_poll.running select name, epoch, pg_postmaster_start_time() from taken
			on conflict (name) do update set epoch = excluded.epoch, server_started = excluded.server_started)
		select to_jsonb(taken) from taken`, literal(holder), d.expires(), literal(d.Entry.Name), version, condition))
	if err != nil {
		return nil, d.Entry.explain(conn, err)
	}
	if len(rows) == 0 {
		r, err := d.Entry.Read(ctx, conn)
		return nil, cmp.Or(err, r.Ended(), ErrHeld)
	}
	l := &Lease{db: d}
	l.Record, err = parseRecord(rows[0][0])
	return l, err
}

// expires returns an SQL expression for the end of a lease that begins now.
func (d *Database) expires() string {
	return fmt.Sprintf("clock_timestamp() + interval '%d ms'", d.Lease.Milliseconds())
}

// TakeOver is Acquire, but asks the holder to stop. It waits until the holder
// has stopped, or its lease has expired. It calls asks with the name of each
// holder that it asks.
func (d *Database) TakeOver(ctx context.Context, conn *pgx.Conn, holder string, asks func(holder string)) (*Lease, error) {
	for {
		l, err := d.Acquire(ctx, conn, holder)
		if !errors.Is(err, ErrHeld) {
			return l, err
		}
		rows, err := run(ctx, conn, writing+fmt.Sprintf(`update walferry_poll.pollers set holder = holder || %s
			where name = %s and expires > clock_timestamp() and strpos(holder, %[1]s) = 0 returning holder`, literal(asked), literal(d.Entry.Name)))
		if err != nil {
			return nil, d.Entry.explain(conn, err)
		}
		if len(rows) > 0 {
			asks(strings.TrimSuffix(string(rows[0][0]), asked))
		}
		if err := sleep(ctx, askEvery, nil); err != nil {
			return nil, err
		}
	}
}

// Backlog returns the database's Record, and whether any row is not delivered.
// It needs no lease.
func (d *Database) Backlog(ctx context.Context, conn *pgx.Conn) (r Record, waits bool, err error) {
	if r, err = d.Entry.Read(ctx, conn); err != nil {
		return r, false, err
	}
	for i := range d.Tables {
		t := &d.Tables[i]
		if p := r.Places[t.Name()]; t.OID == 0 || !p.covers(t.Parts) {
			if err := t.refresh(ctx, conn); err != nil {
				return r, false, err
			}
		}
		d.follow(r.Places)
		// This read advances no progress, so it needs no table.Lock. If a
		// rewrite hides the rows, the next read finds them.
		rows, err := run(ctx, conn, also(reading, toLocalZone, searchpath.OfRoleCall(conn))+"select "+t.At(r.Places[t.Name()]).anyPending())
		if err != nil {
			return r, false, t.explainRead(ctx, conn, err)
		}
		if isTrue(rows[0][0]) {
			return r, true, nil
		}
	}
	return r, false, nil
}

// behind returns a table that still has a pending row which a snapshot may see,
// or nil.
func (d *Database) behind(ctx context.Context, conn *pgx.Conn, p Places, snapshot string) (*Table, error) {
	d.follow(p)
	_, next, _ := table.SnapshotLimits(snapshot)
	for i := range d.Tables {
		t := &d.Tables[i]
		seen := fmt.Sprintf("%s < %d", xmin(), next)
		if !t.Progress.Marks() {
			seen = t.xid().visible(literal(snapshot))
		}
		place := p[t.Name()]
		rows, err := t.query(ctx, conn, localZone, fmt.Sprintf("select from %s where %s and %s limit 1", t.from(), t.At(place.simplified(t.Parts)).Pending(), seen))
		if err != nil {
			return nil, t.explain(conn, err)
		}
		if len(rows) > 0 {
			return t, nil
		}
	}
	return nil, nil
}

// ProofOf returns what tells the delivered rows of each table from the others.
// The tables must be described, and r must have passed Check.
func (d *Database) ProofOf(r *Record, values state.Values) source.Proof {
	rows := &source.RowProof{Doubted: r.Doubt != "", Tables: map[string]source.TableProof{}}
	ofEvents, _, _ := strings.Cut(r.Doubt, "/") // see doubtParts
	rows.Lost = ofEvents != ""
	for i := range d.Tables {
		t := &d.Tables[i]
		rows.ID, rows.SystemID = r.ID+"/"+t.SystemID+r.Doubt, t.SystemID
		rows.Tables[t.Name()] = source.TableProof{OID: t.OID, Class: t.At(r.Places[t.Name()]).Class(), Marks: t.Progress.Marks(), HoldsBack: t.holdsBack}
	}
	return source.Proof{Values: values, Rows: rows, Polled: true}
}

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
		return configchange.AcceptGap + ", which keeps what is delivered, and has the rest published."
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
	differences := configchange.Compare(d.File(), found)
	for _, refusal := range differences.With(configchange.Refused) {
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
	return configchange.Compare(d.File(), configchange.Deployment{Polling: configchange.Polling{Letters: r.usedLetters()}}).Err(false)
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

// What follows collects the facts for configchange.Compare, and turns its refusals into
// gaps.

// Deployment returns the facts for configchange.Compare that do not depend on the rows.
// It needs no Record, and no right on the tables. values are those of the
// Store.
func (d *Database) Deployment(ctx context.Context, conn *pgx.Conn, values state.Values, systemID string) (configchange.Deployment, error) {
	r, err := d.Entry.Find(ctx, conn)
	if err != nil {
		return configchange.Deployment{}, err
	}
	if r == nil || r.Switched != "" {
		found := d.deployment(&Record{}, nil, values, systemID)
		found.Polling.Exists = r != nil
		return found, nil
	}
	for i := range d.Tables {
		if _, err := d.Tables[i].Describe(ctx, conn); err != nil {
			return configchange.Deployment{}, err
		}
	}
	left, err := d.leftTables(ctx, conn, r.Places)
	return d.deployment(r, left, values, systemID), err
}

func (d *Database) deployment(r *Record, left []leftTable, values state.Values, systemID string) configchange.Deployment {
	found := configchange.Deployment{
		InStore:  d.progressCopy(values).Record != "",
		Recorded: configchange.RecordIn(values, d.Key, systemID),
		Polling:  configchange.Polling{Exists: true, Letters: r.usedLetters()},
	}
	keepsATable := d.keepsAny(r.Places)
	for _, l := range left {
		isMissing := func(t Table) bool { return t.Name() == l.polledAs && t.OID == 0 }
		if slices.ContainsFunc(d.Tables, isMissing) {
			found.Tables.Renamed = append(found.Tables.Renamed, history.Former{Name: l.table.Name(), Was: l.polledAs})
		}
		if !keepsATable {
			found.Tables.Others = append(found.Tables.Others, "table "+l.table.Name())
		}
	}
	return found
}

// UnsentSQL returns a condition for the rows t of a table that are not
// delivered. It is false for a table without progress.
func (d *Database) UnsentSQL(ctx context.Context, conn *pgx.Conn, name string) (string, error) {
	const none = "false"
	i := slices.IndexFunc(d.Tables, func(t Table) bool { return t.Name() == name })
	r, err := d.Entry.Find(ctx, conn)
	if i < 0 || r == nil || err != nil {
		return none, err
	}
	t := &d.Tables[i]
	if _, err := t.Describe(ctx, conn); err != nil || !t.is(r.Places[name]) {
		return none, err
	}
	return t.At(r.Places[name]).unsent(), nil
}

// keepsAny reports whether the configuration still has any table that was
// polled before, or another table with the same name.
func (d *Database) keepsAny(places Places) bool {
	for name, p := range places {
		if slices.ContainsFunc(d.Tables, func(t Table) bool { return t.is(p) || t.Name() == name }) {
			return true
		}
	}
	return false
}

// leftTable is a table that exists, that the last configuration has polled, and
// that this one does not have.
type leftTable struct {
	table    *Table // has its present name
	polledAs string
	place    Place
}

func (d *Database) leftTables(ctx context.Context, conn *pgx.Conn, places Places) (left []leftTable, _ error) {
	for _, name := range slices.Sorted(maps.Keys(places)) {
		p := places[name]
		if !p.Polled || p.Way == nil || slices.ContainsFunc(d.Tables, func(t Table) bool { return t.is(p) }) {
			continue
		}
		rows, err := run(ctx, conn, fmt.Sprintf(`select nspname, relname from pg_class c join pg_namespace s on s.oid = relnamespace
			where c.oid = %d and (select system_identifier::text from pg_control_system()) = %s and not relispartition`, p.OID, literal(p.SystemID)))
		if err != nil {
			return nil, fmt.Errorf("look up table %s: %w", name, err)
		}
		if len(rows) == 0 {
			continue
		}
		t := &Table{}
		t.Query.Table.Schema = string(rows[0][0])
		t.Query.Table.Name = string(rows[0][1])
		t.Query.OrderColumn = p.Way.Order
		left = append(left, leftTable{t, name, p})
	}
	return left, nil
}

func (d *Database) polledTables(ctx context.Context, conn *pgx.Conn, places Places) (all []configchange.PolledTable, _ error) {
	for i := range d.Tables {
		t := &d.Tables[i]
		found, err := t.At(places[t.Name()]).changedRows(ctx, conn)
		if err != nil {
			return nil, err
		}
		if found.Rival, found.RivalDoes, err = d.findRival(ctx, conn, t); err != nil {
			return nil, err
		}
		all = append(all, found)
	}
	return all, nil
}

// CheckShared fails if another poller competes for the rows of a table. Unlike
// Check, it needs no Record and no Inspect.
func (d *Database) CheckShared(ctx context.Context, conn *pgx.Conn) error {
	for i := range d.Tables {
		if _, err := d.Tables[i].Describe(ctx, conn); err != nil {
			return err
		}
	}
	tables, err := d.polledTables(ctx, conn, nil)
	if err != nil {
		return err
	}
	return configchange.Compare(d.File(), configchange.Deployment{Polling: configchange.Polling{Tables: tables}}).Err(false)
}

// Advise returns warnings about a table that can be polled. Call Inspect first.
func (d *Database) Advise(ctx context.Context, conn *pgx.Conn, t *Table) (found finding.List) {
	name := t.SQLName()
	if indexed, err := t.indexed(ctx, conn); err != nil {
		found.Add(finding.Warning, "index", "it is unknown whether table "+name+" has the index for polling", t.explain(conn, err).Error())
	} else if !indexed {
		how := "CONCURRENTLY"
		if t.Kind == "p" { // Postgres refuses it for a partitioned table
			how = ""
		}
		found.Add(finding.Warning, "index", "table "+name+" has no index for its rows that are not delivered",
			"each poll reads the whole table, or sorts all rows that wait", t.DDL().IndexSQL(how))
	}
	if wrong, _ := t.CheckOrder(ctx, conn); wrong != nil { // only a new deployment is refused
		found.Add(finding.Warning, "order", wrong.Reason, "consumers may end with an old state", wrong.Hint)
	}
	if !t.Progress.Marks() && !t.StampsAll {
		found.Add(finding.Note, "trigger", "trigger "+stampTrigger+" of table "+name+" does not fire with session_replication_role = replica",
			"a row that such a session inserts with an old value in "+t.Progress.Column+" is not published",
			append(strings.Split(t.DDL().StampSQL(), "\n"), "then `walferry repair` publishes such rows")...)
	}
	if d.Notify != "" && !t.Notifies {
		found.Add(finding.Note, "notify", "table "+name+" has no trigger "+notifyTrigger,
			"unless the services send the NOTIFY, its rows wait for poll.interval", strings.Split(t.DDL().NotifySQL(d.Notify), "\n")...)
	}
	return found
}

// countingTime returns how long diagnoseTable may count the rows of one table.
// It leaves time for the other tables and checks.
func (d *Database) countingTime(ctx context.Context) time.Duration {
	const usual = 3 * time.Second
	deadline, ok := ctx.Deadline()
	if !ok {
		return usual
	}
	left := min(time.Until(deadline), 24*time.Hour) // statement_timeout has an upper limit
	share := max(usual, left/time.Duration(len(d.Tables)+1))
	return max(min(share, left/2), time.Millisecond) // 0 would mean no limit
}

// diagnoseTable returns the findings of Advise, and those that only doctor
// needs, because they are slow or temporary.
func (d *Database) diagnoseTable(ctx context.Context, conn *pgx.Conn, t *Table) finding.List {
	found, name := d.Advise(ctx, conn, t), t.SQLName()
	found.Take(t.diagnoseUnique(ctx, conn))
	var dead, live int64
	err := conn.QueryRow(ctx, `select coalesce(sum(n_dead_tup), 0)::bigint, coalesce(sum(n_live_tup), 0)::bigint from pg_stat_all_tables
		where relid = $1 or relid in (select relid from pg_partition_tree($1::oid))`, t.OID).Scan(&dead, &live)
	switch {
	case err != nil:
		found.Add(finding.Warning, "bloat", "the dead rows of table "+name+" are unknown", err.Error())
	case dead >= bloated && dead > live/5:
		found.Add(finding.Warning, "bloat", fmt.Sprintf("table %s has about %s dead rows, and %s live ones", name, humanize.Comma(dead), humanize.Comma(live)),
			"polls step over them until VACUUM removes them, which it cannot do while an older transaction or slot exists",
			"SELECT pid, xact_start FROM pg_catalog.pg_stat_activity WHERE backend_xmin IS NOT NULL ORDER BY pg_catalog.age(backend_xmin) DESC LIMIT 3;", "VACUUM "+name+";")
	default:
		found.OK("bloat", "table %s has about %s dead rows", name, humanize.Comma(dead))
	}
	if n, err := t.HeldBack(ctx, conn); err != nil {
		found.Add(finding.Warning, "where", "it is unknown how many rows of table "+name+" are held back", err.Error())
	} else if t.Progress.Where != "" {
		found.OK("where", "progress.where holds back %s row{|s} of table %s", n, name)
	}
	if p := t.Progress; p.By == config.ByStatus || t.deletes() && p.Column != "" {
		query := fmt.Sprintf("SELECT %s, count(*) FROM %s GROUP BY 1;", pg.QuoteIdentifier(p.Column), name)
		timeout := fmt.Sprintf("set local statement_timeout = %d;", d.countingTime(ctx).Milliseconds())
		n, err := t.count(ctx, conn, timeout, "("+t.At(Place{}).unsent()+" or "+t.At(Place{}).Delivered()+") is not true")
		if err != nil {
			found.Add(finding.Note, "status", "it is unknown whether table "+name+" has rows with another status", err.Error(),
				query, "or give `walferry doctor` a longer --timeout")
		} else if n > 0 {
			found.Add(finding.Warning, "status", plural.Sprintf("%s row{|s} of table %s {is|are} neither pending nor sent", n, name), "they are never published",
				query,
				"if they are to be published, add their status to progress.pending, or set progress.null_is_pending")
		}
	}
	return found
}
