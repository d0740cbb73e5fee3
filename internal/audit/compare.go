package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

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

func (r *Result) usable() bool { return r.Obstacle == nil && r.Err == nil }

// alarmsOfOtherColumn reports whether the table has alarms from when another column told the age of its rows. Their
// periods then do not say where the unsent rows are.
func (r *Result) alarmsOfOtherColumn() bool {
	hasAlarm := func(p periodCheck) bool { return p.unsent > 0 }
	return r.corrections.method != r.ageColumnHash() && slices.ContainsFunc(r.checks, hasAlarm)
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

// lostName reports whether the table is a match that has been dropped or renamed since it was found.
func (r *Result) lostName() bool { return r.Match.OID != 0 && r.Match.OID != r.catalog.OID }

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

// needsWholeScan reports whether periods of any age may need a new judgement.
func (r *Result) needsWholeScan(totals *Totals) bool {
	catalogChanged := r.corrections.basis != r.basis(&r.catalog)
	sentUncounted := r.corrections.edition != totals.edition
	return catalogChanged || sentUncounted || slices.ContainsFunc(r.checks, periodCheck.unresolved)
}

// restart begins the corrections of new totals, and keeps only the alarms. lost is true if these totals may have had
// corrections that can no longer be read. The next difference is then no alarm.
func (r *Result) restart(totals *Totals, lost bool) {
	var alarms periods
	for _, p := range r.checks {
		if p.unsent > 0 {
			alarms.add(period{Span: p.Span, notes: notes{unsent: p.unsent}})
		}
	}
	r.corrections = &Totals{id: totals.id, method: r.corrections.method, basis: totals.basis}
	r.checks = unscannedChecks(alarms)
	if lost {
		r.corrections.basis = Basis{}
	}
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
