package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// comparison is one attempt to compare a table.
type comparison struct {
	*Result
	ages     Span     // what the next look reads; empty for nothing
	findings findings // of a command
	totals   *Totals  // after the latest look
	latest   sheet
}

const (
	attempts = 3
	// confirmAfter is the time between two comparisons that must find the same difference.
	confirmAfter = time.Second
)

// errChanged reports that a comparison is void, because the table was altered or its totals were reset.
var errChanged = &hint.Error{Reason: "it was altered, or has got new totals, while it was read", Hint: "run the command again when the migration has ended"}

// Compare judges the periods that overlap the ages. If one differs, it judges the whole table, because rows may have moved.
// An error that concerns one table is in its Result.
func (a *Audit) Compare(ctx context.Context, ages Span) error {
	return a.attempt(ctx, ages, func(list []*comparison) error {
		if err := a.look(ctx, list); err != nil {
			return err
		}
		for _, c := range list {
			partial := c.ages != Always() && c.latest.questionable() != Span{}
			c.ages = Span{}
			if partial {
				c.ages = Always()
			}
		}
		if err := a.look(ctx, list); err != nil {
			return err
		}
		return a.confirm(ctx, list)
	}, func(c *comparison) {
		c.latest.followAlarms(c.redated())
		c.latest.judge(circumstances{now: MinuteOf(a.now), skips: a.o.Skips, timeColumn: c.hasTimeColumn(), updated: c.catalog.Updated})
	})
}

// confirm looks at the questionable periods once more.
func (a *Audit) confirm(ctx context.Context, list []*comparison) error {
	var firsts, seconds []*comparison
	for _, c := range list {
		if ages := c.latest.questionable(); ages != (Span{}) && c.usable() {
			firsts, seconds = append(firsts, c), append(seconds, &comparison{Result: c.Result, ages: ages})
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
	if err := a.look(ctx, seconds); err != nil {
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

// redated reports whether the table has unsent rows whose periods are those of another time column.
func (r *Result) redated() bool {
	return r.corrections.method != r.dating() && slices.ContainsFunc(r.sheet, func(l line) bool { return l.unsent > 0 })
}

// attempt calls read for the tables that can be compared, and then conclude for each that was not altered meanwhile. It repeats that for the others.
func (a *Audit) attempt(ctx context.Context, ages Span, read func([]*comparison) error, conclude func(*comparison)) error {
	todo := slices.Clone(a.results)
	for range attempts {
		var list []*comparison
		for _, r := range todo {
			if c := a.prepare(r, ages); c != nil {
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
	a.ages = ages
	return nil
}

// prepare returns the comparison of a table, or nil if there is an obstacle.
func (a *Audit) prepare(r *Result, ages Span) *comparison {
	totals := a.counts.Totals[r.key]
	if totals != nil && totals.id != r.corrections.id {
		r.restart(totals, a.damaged != nil)
	}
	r.Err, r.Obstacle = nil, r.obstacle(&r.catalog, a.o.NeedsIndex)
	switch {
	case r.Obstacle != nil:
	case totals == nil && len(a.counts.Totals) >= MaxTables:
		r.Obstacle = &Obstacle{r.String(), fmt.Sprintf("walferry keeps totals for %d tables at most", MaxTables), "divide the tables among several entries of databases"}
	case !totals.Fit(r.Table):
		r.Obstacle = &Obstacle{
			r.String(), "the bridge keeps no totals for these columns",
			"`walferry run` needs this configuration with `audit: true`, and a few seconds to find a new table",
		}
	case r.corrections.basis != r.basis(&r.catalog), r.corrections.edition != totals.edition, slices.ContainsFunc(r.sheet, line.unresolved):
		return &comparison{Result: r, ages: Always()}
	default:
		return &comparison{Result: r, ages: ages}
	}
	return nil
}

// restart begins the corrections of new totals. Only alarms are kept. lost says that these totals may have had corrections.
func (r *Result) restart(totals *Totals, lost bool) {
	var alarms periods
	for _, l := range r.sheet {
		if l.unsent > 0 {
			alarms.add(period{Span: l.Span, notes: notes{unsent: l.unsent}})
		}
	}
	r.corrections, r.sheet = &Totals{id: totals.id, method: r.corrections.method, basis: totals.basis}, newSheet(alarms, nil, nil, nil, Span{})
	if lost {
		r.corrections.basis = Basis{}
	}
}

// look scans the tables, waits for the bridge, and sets the latest sheet of each.
func (a *Audit) look(ctx context.Context, list []*comparison) error {
	list = slices.DeleteFunc(slices.Clone(list), func(c *comparison) bool { return c.ages == Span{} || !c.usable() })
	if len(list) == 0 {
		return nil
	}
	before, found := a.counts, make([]periods, len(list))
	for i, c := range list {
		if !c.continues(before) {
			continue
		}
		found[i] = frame(before.Totals[c.key].periods, c.sheet.corrections())
		c.ages = found[i].in(c.ages).Span
		if err := c.note(c.scan(ctx, c.ages, before.Delivered[c.key], &found[i])); err != nil {
			return err
		}
	}
	after, err := a.o.Counts(ctx, true)
	if err != nil {
		return err
	}
	a.counts = after
	for i, c := range list {
		if c.usable() && c.continues(after) {
			c.totals = after.Totals[c.key]
			c.latest = newSheet(c.sheet.corrections(), before.Totals[c.key].periods, c.totals.periods, found[i], c.ages, c.findings.seen, c.findings.published)
			c.flagChanges()
		}
	}
	return nil
}

// continues reports whether counts has the totals that the corrections belong to. If not, the comparison is void.
func (c *comparison) continues(counts Counts) bool {
	if t := counts.Totals[c.key]; t == nil || t.id != c.corrections.id {
		c.Err = errChanged
	}
	return c.Err == nil
}

// note keeps the error of a scan in the Result. It returns it instead if it does not concern the table alone.
func (c *comparison) note(err error) error {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok || c.conn.IsClosed():
		return err
	case table.Rewritten(err):
		c.Err = errChanged
	case replication.CannotSend(err), refused.Code == "42501": // or the role lacks a privilege
		c.Obstacle = &Obstacle{c.String(), "Postgres does not send all of its rows: " + replication.Redact(refused).Error(), ""}
	default:
		c.Err = replication.Redact(refused)
	}
	return nil
}

// flagChanges notes which differences may come from changes since the last audit.
func (c *comparison) flagChanges() {
	was, is := c.corrections.basis, c.basis(&c.catalog)
	hasBasis := was != Basis{}
	if hasBasis && was.identity != is.identity {
		c.latest.flag(altered, Always())
	}
	switch editions := c.totals.edition - c.corrections.edition; {
	case !hasBasis, editions > 1:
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
	c.sheet, c.corrections.basis, c.corrections.method = c.latest, c.basis(&now), c.dating()
	if !slices.ContainsFunc(c.sheet, func(l line) bool { return !l.scanned }) {
		c.corrections.edition = c.totals.edition
	}
	return nil
}
