package audit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Options say what an Audit compares, and how it reaches the servers.
type Options struct {
	Tables []*Table
	Skips  bool // the source leaves some rows out on purpose

	Store state.Store
	Key   string // of the checkpoint
	// Counts returns the totals of the source. If passed is true, it first waits until they have each row that a read
	// of the tables has found so far.
	Counts func(ctx context.Context, passed bool) (Counts, error)

	Conn    *pgx.Conn                                // reads the tables
	Connect func(context.Context) (*pgx.Conn, error) // for the lock, and for table.GivingWay
	Pooled  bool                                     // connections may pass a pooler in transaction mode
	Timeout time.Duration                            // limits the wait for the lock

	// Background is for a running bridge: it reads slowly, and gives way to commands.
	Background bool
	// Rests, if not nil, adds up the rests between the steps of a slow read.
	Rests *wait.Rests
	// NeedsIndex leaves out a table that could only be read in one snapshot.
	NeedsIndex bool
	// Progress, if not nil, gets the number of rows that the comparisons have read. The total is 0, for unknown.
	Progress func(stage string, done, total int64)
}

// Audit compares the tables of a database with their totals, and keeps the corrections. An advisory lock ensures that a
// database has only one Audit at a time. Its results are in memory until Save stores them.
type Audit struct {
	options Options
	lock    *lock
	// values is a copy of the stored values. Save updates it, and writes only what differs.
	values state.Values
	// stored has the corrections as they were loaded, without those that assignCorrections has found by OID.
	stored map[Key]*Totals
	// damaged is the stored value of the corrections if it cannot be parsed, and nil otherwise. Save keeps it under
	// another key.
	damaged []byte
	// counts are the totals as the source has last reported them.
	counts Counts
	// now is when the Audit began, by Postgres' clock.
	now time.Time
	// began is the same moment by the clock of this process.
	began time.Time
	// current is true if the last comparison was asked for the present of each table.
	current bool
	pass    pass
	// rowsRead counts the rows of all scans.
	rowsRead int64
	// results has an entry for each of Options.Tables, in that order.
	results []*Result
}

// storedCorrections is the stored form of the corrections of all tables.
type storedCorrections struct {
	Version int    `json:"version"`
	Tables  []byte `json:"tables"`
}

func encodeCorrections(tables map[Key]*Totals) []byte {
	value, _ := json.Marshal(storedCorrections{Version: version, Tables: encodeTables(tables)}) // marshaling bytes and numbers cannot fail
	return value
}

// InUse reports whether the stored values of a database have anything of an audit.
func InUse(values state.Values, key string) bool {
	return state.TotalsKey.In(values, key) != nil || state.CorrectionsKey.In(values, key) != nil
}

// With waits until no other Audit of the database exists, and calls do with a new one. Its context ends if it must give
// way.
func With(ctx context.Context, o Options, do func(context.Context, *Audit) error) error {
	l, held, err := takeLock(ctx, o)
	if err != nil {
		return err
	}
	defer l.release(ctx)
	a := &Audit{options: o, lock: l}
	if err = a.load(held); err == nil {
		err = do(held, a)
	}
	if err != nil {
		return cmp.Or(context.Cause(held), err)
	}
	return nil
}

// Results returns a Result for each of Options.Tables.
func (a *Audit) Results() []*Result { return a.results }

func (a *Audit) countRow() {
	a.rowsRead++
	if a.options.Progress != nil {
		a.options.Progress("rows compared with their checksums", a.rowsRead, 0)
	}
}

// clock returns the present by Postgres' clock.
func (a *Audit) clock() time.Time { return a.now.Add(time.Since(a.began)) }

func (a *Audit) load(ctx context.Context) error {
	values, err := a.options.Store.Read(ctx)
	if err != nil {
		return err
	}
	a.values = maps.Collect(maps.All(values))
	if value := state.CorrectionsKey.In(a.values, a.options.Key); value != nil {
		a.stored = parseCorrections(value)
		if a.stored == nil {
			a.damaged = value
		}
	}
	if a.counts, err = a.options.Counts(ctx, false); err != nil {
		return err
	}
	if err := a.options.Conn.QueryRow(ctx, "/* walferry:now */ select to_json(now())").Scan(&a.now); err != nil {
		return fmt.Errorf("read the server's clock: %w", err)
	}
	a.began = time.Now()
	a.pass = parsePass(state.PassKey.In(a.values, a.options.Key))
	for _, t := range a.options.Tables {
		r := &Result{
			key: KeyOf(t.String()),
			scanner: scanner{
				Table:   t,
				conn:    a.options.Conn,
				connect: a.options.Connect,
				paced:   a.options.Background,
				rests:   a.options.Rests,
				limit:   4 * periodsEach(len(a.options.Tables)),
			},
		}
		if r.catalog, err = t.describe(ctx, a.options.Conn); err != nil {
			return err
		}
		a.results = append(a.results, r)
	}
	a.assignCorrections()
	return nil
}

// assignCorrections moves the stored corrections to the results. They follow a table that is renamed, and else its
// name.
func (a *Audit) assignCorrections() {
	byOID := map[uint32]Key{}
	for key, c := range a.stored {
		byOID[c.oid] = key
	}
	for _, r := range a.results {
		if key, ok := byOID[r.catalog.OID]; ok && r.catalog.OID != 0 {
			r.corrections = a.stored[key]
			delete(a.stored, key)
		}
	}
	for _, r := range a.results {
		if r.corrections == nil {
			r.corrections = a.stored[r.key]
		}
		if r.corrections == nil {
			r.corrections = &Totals{}
		}
		r.checks = unscannedChecks(r.corrections.periods)
	}
}

// Save stores the corrections, the Report, and the position of the pass.
func (a *Audit) Save(ctx context.Context) error {
	if err := a.lock.check(ctx); err != nil {
		return err
	}
	notes, err := a.options.Store.Notes()
	if err != nil {
		return err
	}
	defer notes.Close()
	put := func(key state.Key, value []byte) {
		if err == nil && !bytes.Equal(value, key.In(a.values, a.options.Key)) {
			err = notes.Put(ctx, key.Of(a.options.Key), value)
			a.values[key.Of(a.options.Key)] = value
		}
	}
	if a.damaged != nil {
		put(state.AsideKey(a.damaged), a.damaged)
	}
	put(state.CorrectionsKey, encodeCorrections(a.allCorrections()))
	put(state.AuditKey, a.Report().encode())
	a.noteCompared()
	put(state.PassKey, a.pass.encode()) // last, so that a slice is repeated unless its alarms are stored
	if err != nil {
		return fmt.Errorf("store the result of the audit: %w", err)
	}
	return nil
}

// allCorrections returns what Save stores. A table that this configuration lacks keeps its corrections while the bridge
// counts it, or while it has an alarm or a suspicion.
func (a *Audit) allCorrections() map[Key]*Totals {
	all := map[Key]*Totals{}
	for key, c := range a.stored {
		if a.counts.Totals[key] != nil || slices.ContainsFunc(c.periods, period.unresolved) {
			all[key] = c
		}
	}
	for _, r := range a.results {
		c := *r.corrections
		if !r.lostName() {
			c.oid = r.catalog.OID
		}
		c.periods = r.checks.corrections()
		for _, p := range r.removed {
			c.periods.add(p.negated())
		}
		if c.id != 0 { // otherwise the table never had totals
			all[r.key] = &c
		}
	}
	shrinkAll(all)
	return all
}

// comparison is one attempt to compare a table.
type comparison struct {
	*Result
	// ages is what the next call of compareOnce reads. The table is skipped if it is empty.
	ages Span
	// findings is what a repair has seen and published of the table. It is empty in an ordinary audit.
	findings tableFindings
	// totals are the table's totals from the end of the latest compareOnce, or nil before the first.
	totals *Totals
	// latest is the result of the latest compareOnce. It replaces Result.checks only if the whole attempt succeeds.
	latest periodChecks
	// latestAges are the ages that it has read.
	latestAges Span
}

const (
	attempts = 3
	// confirmAfter is the time between two comparisons that must find the same difference.
	confirmAfter = time.Second
)

// errChanged reports that a comparison is void, because the table was altered or its totals were reset.
var errChanged = &hint.Error{
	Reason: "it was altered, or has got new totals, while it was read",
	Hint:   "run the command again when the migration has ended",
}

// Compare judges the periods that overlap the ages. If one differs, it judges the whole table, because rows may have
// moved. An error that concerns one table is in its Result.
func (a *Audit) Compare(ctx context.Context, ages Span) error {
	return a.CompareEach(ctx, func(*Result) Span { return ages })
}

// CompareEach is Compare with other ages for each table. They must not be empty.
func (a *Audit) CompareEach(ctx context.Context, ages func(*Result) Span) error {
	read := func(list []*comparison) error { return a.findDifferences(ctx, list) }
	if err := a.attempt(ctx, ages, read, a.judge); err != nil {
		return err
	}
	a.advance(false)
	return nil
}

func (a *Audit) judge(c *comparison) {
	c.latest.followAlarms(c.alarmsOfOtherColumn())
	c.latest.judge(circumstances{
		now:        MinuteOf(a.now),
		skips:      a.options.Skips,
		timeColumn: c.hasTimeColumn(),
		updated:    c.catalog.Updated,
	})
}

// findDifferences reads a table up to three times: the requested ages, then the whole table if these ages differ, and
// then the differing periods again.
func (a *Audit) findDifferences(ctx context.Context, list []*comparison) error {
	if err := a.compareOnce(ctx, list); err != nil {
		return err
	}
	for _, c := range list {
		needsWholeTable := c.ages != Always() && c.latest.questionable() != Span{}
		c.ages = Span{}
		if needsWholeTable {
			c.ages = Always()
		}
	}
	if err := a.compareOnce(ctx, list); err != nil {
		return err
	}
	return a.confirm(ctx, list)
}

// confirm compares the questionable periods again after a pause, and notes which differences are repeated.
func (a *Audit) confirm(ctx context.Context, list []*comparison) error {
	var firsts, seconds []*comparison
	for _, c := range list {
		if ages := c.latest.questionable(); ages != (Span{}) && c.usable() {
			firsts = append(firsts, c)
			seconds = append(seconds, &comparison{Result: c.Result, ages: ages})
		}
	}
	if len(seconds) == 0 {
		return nil
	}
	before, err := a.writers(ctx)
	if err != nil {
		return err
	}
	wait.For(ctx, confirmAfter)
	after, err := a.writers(ctx)
	if err != nil {
		return err
	}
	if err := a.compareOnce(ctx, seconds); err != nil {
		return err
	}
	for i, c := range firsts {
		c.noteWriters(before, after)
		if c.usable() && seconds[i].totals.edition == c.totals.edition {
			c.latest.confirm(seconds[i].latest)
		}
	}
	return nil
}

// attempt calls read for the tables that can be compared, and then conclude for each that was not altered meanwhile. It
// repeats that for the others.
func (a *Audit) attempt(ctx context.Context, ages func(*Result) Span, read func([]*comparison) error, conclude func(*comparison)) error {
	todo := slices.Clone(a.results)
	current := true
	for range attempts {
		var list []*comparison
		for _, r := range todo {
			asked := ages(r)
			current = current && asked.contains(MinuteOf(a.now).span())
			if r.lostName() {
				r.Err = errChanged
			} else if c := a.prepare(r, asked); c != nil {
				list = append(list, c)
			}
		}
		if err := read(list); err != nil {
			return err
		}
		for _, c := range list {
			if err := c.finish(ctx, conclude); err != nil {
				return err
			}
		}
		todo = slices.DeleteFunc(todo, func(r *Result) bool { return !errors.Is(r.Err, errChanged) })
	}
	for _, r := range a.results {
		if !r.usable() && r.Match.Dropped(ctx, r.conn) {
			r.Dropped = true
			r.Obstacle = nil
			r.Err = errChanged
		}
	}
	a.current = current
	return nil
}

// prepare returns the comparison of a table, or nil if there is an obstacle or the ages are empty.
func (a *Audit) prepare(r *Result, ages Span) *comparison {
	totals := a.counts.Totals[r.key]
	if totals != nil && !totals.belongTo(r.catalog.OID) { // the bridge has yet to notice that the table was replaced
		totals = nil
	}
	if totals != nil && totals.id != r.corrections.id {
		r.restart(totals, a.damaged != nil)
	}
	r.Err = nil
	r.Obstacle = r.obstacle(&r.catalog, a.options.NeedsIndex)
	switch {
	case r.Obstacle != nil:
	case totals == nil && len(a.counts.Totals) >= MaxTables:
		r.Obstacle = &Obstacle{
			Table:  r.String(),
			Reason: fmt.Sprintf("walferry keeps totals for %d tables at most", MaxTables),
			Hint:   "divide the tables among several entries of databases",
		}
	case !totals.Fit(r.Table):
		r.Obstacle = &Obstacle{
			Table:  r.String(),
			Reason: "the bridge keeps no totals for these columns",
			Hint:   "`walferry run` needs this configuration with `audit: true`, and a few seconds to find a new table",
		}
	case ages == Span{}:
	case r.needsWholeScan(totals):
		return &comparison{Result: r, ages: Always()}
	default:
		return &comparison{Result: r, ages: ages}
	}
	return nil
}

// compareOnce scans the tables, waits until the bridge has passed all rows that the scans could see, and then sets
// comparison.latest. Because of this order, a row that was found but not counted was not sent.
func (a *Audit) compareOnce(ctx context.Context, list []*comparison) error {
	list = slices.DeleteFunc(slices.Clone(list), func(c *comparison) bool { return c.ages == Span{} || !c.usable() })
	if len(list) == 0 {
		return nil
	}
	before := a.counts
	found := make([]periods, len(list))
	for i, c := range list {
		c.checkSameTotals(before)
		if c.Err != nil {
			continue
		}
		found[i] = commonPeriods(before.Totals[c.key].periods, c.checks.corrections())
		c.ages = found[i].in(c.ages).Span // only whole periods can be compared
		began := time.Now()
		scanErr := c.scan(ctx, c.ages, before.Delivered[c.key], &found[i], a.countRow)
		c.scanning += time.Since(began)
		if err := c.noteScanError(scanErr); err != nil {
			return err
		}
	}
	after, err := a.options.Counts(ctx, true)
	if err != nil {
		return err
	}
	a.counts = after
	for i, c := range list {
		if !c.usable() {
			continue
		}
		c.checkSameTotals(after)
		if c.Err == nil {
			c.totals = after.Totals[c.key]
			c.latest = newChecks(c.checks.corrections(), before.Totals[c.key].periods, c.totals.periods, found[i],
				c.ages, c.findings.seen, c.findings.published)
			c.latestAges = c.ages
			c.flagChanges()
		}
	}
	return nil
}

// checkSameTotals sets c.Err unless counts still has the totals that the corrections belong to.
func (c *comparison) checkSameTotals(counts Counts) {
	if t := counts.Totals[c.key]; t == nil || t.id != c.corrections.id {
		c.Err = errChanged
	}
}

// noteScanError keeps the error of a scan in the Result. It returns it instead if it does not concern the table alone.
func (c *comparison) noteScanError(err error) error {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok || c.conn.IsClosed():
		return err
	case table.Rewritten(err):
		c.Err = errChanged
	case match.InternalError(err): // it may pass
		c.Err = refused
	case replication.CannotSend(err), refused.Code == pgerrcode.InsufficientPrivilege:
		c.Obstacle = &Obstacle{
			Table:  c.String(),
			Reason: "Postgres does not send all of its rows: " + replication.Redact(refused).Error(),
		}
	default:
		c.Err = replication.Redact(refused)
	}
	return nil
}

// flagChanges notes which differences may come from changes since the last audit.
func (c *comparison) flagChanges() {
	was := c.corrections.basis
	is := c.basis(&c.catalog)
	hasBasis := was != Basis{}
	if hasBasis && was.identity != is.identity {
		c.latest.flag(altered, Always())
	}
	switch editions := c.totals.edition - c.corrections.edition; {
	case !hasBasis, editions > 1: // the ages of the uncounted rows are not known
		c.latest.flag(inexact, Always())
	case editions == 1:
		c.latest.flag(inexact, c.totals.uncounted)
	}
}

// finish makes the comparison the table's result, unless the table was altered meanwhile.
func (c *comparison) finish(ctx context.Context, conclude func(*comparison)) error {
	now, err := c.describe(ctx, c.conn)
	if err != nil {
		return err
	}
	if !now.same(&c.catalog) {
		c.Err = errChanged
	}
	c.catalog = now
	if !c.usable() {
		return nil
	}
	conclude(c)
	c.checks = c.latest
	c.scanned = c.latestAges
	c.corrections.basis = c.basis(&now)
	c.corrections.method = c.ageColumnHash()
	if !slices.ContainsFunc(c.checks, func(p periodCheck) bool { return !p.scanned }) {
		c.corrections.edition = c.totals.edition
	}
	return nil
}

const (
	// lateCommits is how far an audit of recent rows always reaches back into the time that is verified.
	lateCommits = time.Minute
	// lateRows is how far it reaches back for rows that the bridge has counted since. Older ones wait for a pass.
	lateRows = time.Hour
	// fewRowsAhead is how many rows may be dated in the future without showing that writers are east of UTC.
	fewRowsAhead = 10_000
)

// The largest offsets of time zones.
const (
	MaxBehindUTC  = 12 * time.Hour
	MaxAheadOfUTC = 14 * time.Hour
)

// compareRecent compares the rows that have been written since the last audit.
func (a *Audit) compareRecent(ctx context.Context) error {
	reached := a.pass.Recent
	if verified := StoredReport(a.values, a.options.Key).VerifiedUpTo; verified.After(reached) { // by an earlier release
		reached = verified
	}
	if reached.IsZero() || reached.After(a.now) {
		reached = a.now
	}
	err := a.CompareEach(ctx, func(r *Result) Span {
		mayHaveLocalTimes := r.catalog.OID != 0 && r.ageColumn(&r.catalog).Output == "timestamp_out"
		switch {
		case !mayHaveLocalTimes:
			return a.recentByClock(r, reached)
		case a.rowsAhead(r) > fewRowsAhead: // by the clock, each audit would read the rows of hours
			return a.recentByTotals(r, reached)
		}
		return a.recentByTotals(r, reached).With(a.recentByClock(r, reached))
	})
	a.current = err == nil // even if all ages are ahead of the clock
	return err
}

// recentByClock returns the ages of the rows that were written after a time.
func (a *Audit) recentByClock(r *Result, reached time.Time) Span {
	late := Since(reached.Add(-lateRows))
	ages := Since(reached.Add(-lateCommits))
	for _, p := range a.expected(r) {
		if late.contains(p.Span) && a.hasNewRows(r, p) {
			ages = ages.With(p.Span)
		}
	}
	return ages
}

// recentByTotals is recentByClock for a column without a time zone. Each writer chooses its own zone, so only the
// totals show which ages new rows have. An unsent row is in no period, so the ages begin where the compared rows end.
func (a *Audit) recentByTotals(r *Result, reached time.Time) Span {
	inAnyZone := Span{From: MinuteOf(reached.Add(-MaxBehindUTC - lateRows)), To: MinuteOf(a.now.Add(MaxAheadOfUTC)) + 1}
	comparedUpTo := inAnyZone.From
	for _, p := range a.expected(r) {
		if !inAnyZone.overlaps(p.Span) {
			continue
		}
		if a.hasNewRows(r, p) {
			newestCompared := comparedUpTo - 1
			return Since(newestCompared.Time().Add(-lateCommits))
		}
		comparedUpTo = p.To
	}
	return Since(comparedUpTo.Time())
}

// rowsAhead returns how many rows are dated after the present minute, by the totals.
func (a *Audit) rowsAhead(r *Result) (rows int64) {
	for _, p := range a.expected(r) {
		if p.From > MinuteOf(a.now) {
			rows += p.found.rows
		}
	}
	return rows
}

// hasNewRows reports whether the bridge has counted rows of a period since that was compared. Before the first pass has
// ended, old rows would look new too.
func (a *Audit) hasNewRows(r *Result, p periodCheck) bool {
	return !a.pass.Ended.IsZero() && a.position(r).uncompared(p) > 0
}

// A running bridge compares large tables in slices, from the oldest period on, and does its other work in between. A
// slice is an ordinary comparison of whole periods. So it becomes one of the whole table if a period differs, or if any
// period has an alarm or a suspicion.

// Job is what a running bridge asks of an audit.
type Job uint8

// The jobs. If the tables are too small for slices, each but Recent compares all rows.
const (
	AfterStart Job = iota // like Recent, which must not wait for a pass
	Recent                // the rows that have been written since the last audit
	Slice                 // the next slice, if a pass is under way or due
	AfterLoss             // the first slice of a new pass
)

// sliceRows is the number of rows after which a slice takes no further period.
const sliceRows = 100_000

// Next says when a running bridge should ask for a Slice.
type Next struct {
	// Sliced is false if the tables are too small for slices. The bridge then chooses the time.
	Sliced bool
	// In is 0 while a pass is under way.
	In time.Duration
}

// Do is Compare for the ages that a job needs.
func (a *Audit) Do(ctx context.Context, job Job) (next Next, err error) {
	switch {
	case job != Recent && !a.needsSlices():
		err = a.Compare(ctx, Always())
	case job == Recent, job == AfterStart:
		err = a.compareRecent(ctx)
	default:
		if job == AfterLoss || a.pass.dueIn(a.now) == 0 {
			a.pass.begin(a.now, job == AfterLoss)
		}
		err = a.compareSlice(ctx)
	}
	if err != nil {
		return next, err
	}
	next.Sliced = a.needsSlices()
	if !slices.ContainsFunc(a.results, func(r *Result) bool { return r.usable() && !a.position(r).done() }) {
		next.In = a.pass.dueIn(a.clock())
	}
	return next, nil
}

// needsSlices reports whether the tables that can be read in slices have more rows than one slice, by their totals.
func (a *Audit) needsSlices() bool {
	var rows int64
	for _, r := range a.results {
		if !r.hasRanges() {
			continue
		}
		for _, p := range a.expected(r) {
			rows += p.found.rows
		}
	}
	return rows > sliceRows
}

// expected returns the checks that a table has if it agrees with its totals.
func (a *Audit) expected(r *Result) periodChecks {
	totals := a.counts.Totals[r.key]
	if totals == nil {
		return nil
	}
	var corrections periods
	if totals.id == r.corrections.id {
		corrections = r.checks.corrections()
	}
	return newChecks(corrections, totals.periods, totals.periods, nil, Span{})
}

// compareSlice takes at least one period of each table that the pass has not finished, so that a table whose comparison
// keeps failing does not hold up the others.
func (a *Audit) compareSlice(ctx context.Context) error {
	var unfinished int64
	for _, r := range a.results {
		if !a.position(r).done() {
			unfinished++
		}
	}
	ages := func(r *Result) Span { return a.nextSlice(r, sliceRows/max(unfinished, 1)) }
	read := func(list []*comparison) error {
		for _, c := range list {
			if err := c.noteScanError(a.widenForUndated(ctx, c)); err != nil {
				return err
			}
		}
		return a.findDifferences(ctx, list)
	}
	if err := a.attempt(ctx, ages, read, a.judge); err != nil {
		return err
	}
	a.advance(true)
	return nil
}

// nextSlice returns the ages of a table's next slice. Slices adjoin, because an unsent row may lie between two periods.
func (a *Audit) nextSlice(r *Result, limit int64) Span {
	at := a.position(r)
	switch {
	case at.done():
		return Span{}
	case !r.hasRanges():
		return Always()
	}
	var rows int64
	for _, p := range a.expected(r) {
		if rows > 0 && rows >= limit {
			return Span{From: at.next, To: p.From}
		}
		if p.To > at.next {
			rows += p.found.rows
		}
	}
	if at.next == 0 {
		return Always()
	}
	return Span{From: at.next, To: lastMinute + 1}
}

// widenForUndated turns the first slice of a table into a comparison of all rows, unless the index has the expected
// number of rows without a time. No slice has such rows. They are never verified, but the Report counts them.
func (a *Audit) widenForUndated(ctx context.Context, c *comparison) error {
	if c.ages.From != 0 {
		return nil
	}
	var expected int64
	oldest := MinuteOf(a.now)
	for _, p := range a.expected(c.Result) {
		if p.From == undated {
			expected = p.found.rows
		} else if p.found.rows > 0 {
			oldest = min(oldest, p.From)
		}
	}
	age := c.column(c.age)
	ranges := []string{age + " is null"}
	if !c.hasTimeColumn() { // a random UUID hardly ever sorts among the table's UUIDv7
		ranges = append(ranges, age+" < "+c.bound(oldest), age+" >= "+c.bound(MinuteOf(a.now)+1))
	}
	var probes []string
	for _, condition := range ranges {
		probes = append(probes, fmt.Sprintf("(select %s%s where %s limit %d)", age, c.from(), condition, sliceRows))
	}
	sql := fmt.Sprintf("/* walferry:undated */ select count(*) = %d from (%s) as t where (%s) is not true",
		expected, strings.Join(probes, " union all "), c.within(Always()))
	results, err := c.conn.PgConn().Exec(ctx, c.begin()+sql).ReadAll()
	if err != nil {
		return err
	}
	if agrees := string(results[len(results)-1].Rows[0][0]) == "t"; !agrees {
		c.ages = Always()
	}
	return nil
}

// noteWriters makes the periods that differ busy, if a writer of the table is in both lists.
func (c *comparison) noteWriters(before, after []writer) {
	lasts := func(w writer) bool {
		return slices.ContainsFunc(c.catalog.Parts, func(p part) bool { return p.OID == w.Relation }) && slices.Contains(after, w)
	}
	if !slices.ContainsFunc(before, lasts) {
		return
	}
	for i := range c.latest {
		p := &c.latest[i]
		p.busy = p.busy || !p.agrees()
	}
}
