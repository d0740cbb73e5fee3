package replay

import (
	"context"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/table"
)

// A row has no LSN. Two things tell when its event was committed:
//
//   - Its xmin, by a commit time or by the snapshot of a checkpoint. An UPDATE, a rewrite or a restore of a dump gives it a later xmin. So
//     xmin can prove that the event is before a time, but not that it is after it.
//   - Its age, which precedes the commit by the rest of its transaction, unless the application has chosen another date.
//
// So a row is before the start if xmin says so. The age decides only if xmin tells nothing. A row is before the end if either says so.

// ageMargin is how long a transaction may stay open after it has written a row that is chosen by its age.
const (
	ageMargin     = time.Hour
	ageMarginText = "one hour"
)

const howToDate = "To date the rows, set outbox.time_column. To have commit times of later rows: ALTER SYSTEM SET track_commit_timestamp = on, and restart Postgres"

// rowFacts are what is known of a row that its xmin does not place before the start.
type rowFacts struct {
	selected     bool
	dated        bool
	startsByAge  bool // xmin cannot be compared with the start
	endsByAge    bool // xmin cannot be compared with the end
	datedEarlier bool // its age is before the start
	ended        bool // its xmin had committed by the end
}

// rowCounts say how well a range is bounded.
type rowCounts struct {
	selected    int64
	startsByAge int64 // rows, selected or not, whose age was compared with the start
	endsByAge   int64 // the same for the end
	noStart     int64 // selected rows that nothing compares with the start
	noEnd       int64 // the same for the end
	maybeEarly  int64 // selected rows whose age does not confirm that they are after the start
	maybeLate   int64 // selected rows whose commit time does not confirm that they are before the end
	maybeMissed int64 // rows that are left out only because their xmin is after the end
	followers   int64 // rows before the start that follow a selected row of their key

	withoutZone []string // the time columns that have no time zone
}

// add counts n rows. startHasTime is false if no age can be compared with the start.
func (c *rowCounts) add(row rowFacts, n int64, startHasTime bool) {
	countIf := func(counter *int64, holds bool) {
		if holds {
			*counter += n
		}
	}
	comparesWithStart := row.dated && startHasTime
	countIf(&c.startsByAge, row.startsByAge && comparesWithStart)
	countIf(&c.endsByAge, row.endsByAge && row.dated)
	if !row.selected {
		countIf(&c.maybeMissed, !row.dated)
		return
	}
	c.selected += n
	countIf(&c.noStart, row.startsByAge && !comparesWithStart)
	countIf(&c.noEnd, row.endsByAge && !row.dated)
	countIf(&c.maybeEarly, !row.dated || row.datedEarlier)
	countIf(&c.maybeLate, !row.ended)
}

// bound narrows q to the rows of the range, and adds them to total. It returns their number.
func (r *run) bound(ctx context.Context, snapshot *table.Snapshot, start rowStart, q *table.Query, total *rowCounts) (int64, error) {
	if !r.Request.hasStart() && r.Request.ToTime.IsZero() {
		return snapshot.Count(ctx, *q)
	}
	if _, err := snapshot.CountUpTo(ctx, *q, 0); err != nil { // it locks the table, and explains why that cannot be read
		return 0, err
	}
	d, err := commands.ReadDating(ctx, snapshot, r.DB.Database.Outbox[q.Source], *q)
	if err != nil {
		return 0, err
	}
	if d.LacksZone() {
		total.withoutZone = append(total.withoutZone, q.Table.Schema+"."+q.Table.Name+"."+r.DB.Database.Outbox[q.Source].TimeColumn)
	}
	all := *q
	committed := commitTimeSQL(snapshot)
	var row rowFacts
	properties := []table.Property{{SQL: d.Dated(), Holds: &row.dated}}
	observe := func(holds *bool, sql string) { properties = append(properties, table.Property{SQL: sql, Holds: holds}) }
	selected := "true"
	if r.Request.hasStart() {
		q.Since = start.xid
		byXmin := fmt.Sprint(start.checkpoint != nil)
		if since := r.Request.FromTime; !since.IsZero() {
			*q = q.And(fmt.Sprintf("coalesce(%s >= %s, %t)", committed, timeSQL(since), !start.hasEarlierCommit))
			byXmin = fmt.Sprintf("%s or %t or (%s is not null and (%s) is not true)", byXmin, start.hasEarlierCommit, committed, d.Dated())
			observe(&row.datedEarlier, d.Before(since))
		}
		byAge := fmt.Sprintf("(%s or not (%s))", d.Rewritten, byXmin)
		observe(&row.startsByAge, byAge)
		if !start.time.IsZero() {
			selected = fmt.Sprintf("not (%s and %s)", byAge, d.WrittenBefore(start.time.Add(-ageMargin)))
		}
	}
	if until := r.Request.ToTime; !until.IsZero() {
		ended := committed + " <= " + timeSQL(until)
		byAge := fmt.Sprintf("coalesce(%s and not %s, false) or %s is null", d.Rewritten, ended, committed)
		observe(&row.ended, ended)
		observe(&row.endsByAge, byAge)
		datedByEnd := d.MaybeBefore(until.Add(time.Millisecond)) // a UUIDv7 has only milliseconds
		selected += fmt.Sprintf(" and case when %s then true when %s then %s or (%s) is not true else %s end",
			ended, byAge, datedByEnd, d.Dated(), d.MaybeBefore(until))
	}
	observe(&row.selected, selected)
	var own rowCounts
	err = snapshot.CountBy(ctx, *q, properties, func(n int64) {
		own.add(row, n, !start.time.IsZero())
		total.add(row, n, !start.time.IsZero())
	})
	if err != nil {
		return 0, err
	}
	*q = q.And(selected)
	if err := r.checkBounded(ctx, snapshot, start, table.Query{Table: q.Table, Where: d.Dated()}, own); err != nil {
		return 0, err
	}
	if !r.Pause || r.checking {
		return own.selected, nil
	}

	// The start is approximate, and may take in an old row, such as an updated one, without the later
	// rows of its key. That key would then end with the old value.
	if *q, err = snapshot.WithLaterOfKeys(ctx, all, *q); err != nil {
		return 0, err
	}
	n, err := snapshot.Count(ctx, *q)
	total.followers += n - own.selected
	return n, err
}

// checkBounded fails if nothing bounds the range in a table, and the replay must not read all of it. dated selects its rows that have an age.
func (r *run) checkBounded(ctx context.Context, snapshot *table.Snapshot, start rowStart, dated table.Query, c rowCounts) error {
	needsStart := r.Target.InPlace || (start.noCheckpoints && !snapshot.CommitTimes)
	lacksStart := needsStart && c.noStart > 0
	lacksEnd := !snapshot.CommitTimes && c.noEnd > 0
	if r.probing || !(lacksStart || lacksEnd) {
		return nil
	}
	name := dated.Table.Schema + "." + dated.Table.Name
	const unbounded = "nothing was published, because nothing tells which rows of %s are before the start: %s"
	if lacksStart && start.time.IsZero() {
		return hint.Errorf("give the start with --since. "+r.wholeTableAdvice(), unbounded, name, "no checkpoint precedes it")
	}
	if n, err := snapshot.CountUpTo(ctx, dated, 1); n > 0 || err != nil {
		return err
	}
	if lacksStart {
		return hint.Errorf(r.wholeTableAdvice()+". "+howToDate, unbounded, name, "they have no date, and no checkpoint or commit time applies to them")
	}
	return hint.Errorf("leave out --until to replay up to the newest row. "+howToDate,
		"the rows of %s have no date, and their commit times are unknown, because track_commit_timestamp is off", name)
}

// wholeTableAdvice names the command for the same replay without a range.
func (r *run) wholeTableAdvice() string {
	return r.commandOf(Request{}) + " replays from the whole table, without a range"
}

// announceRows says how the range is bounded, and what may be missing or extra.
func (r *run) announceRows(start rowStart, c rowCounts) {
	if r.Request.hasStart() {
		r.announceStart(start, c)
	}
	if c.followers > 0 {
		r.tell(plural.Sprintf("%d row{|s} from before the start {is|are} added, so that each key ends with its newest event", c.followers))
	}
	if !r.Request.ToTime.IsZero() {
		r.announceEnd(c)
	}
	if len(c.withoutZone) > 0 {
		r.warn(fmt.Sprintf("rows may be extra, because the times in %s have no time zone. Where the age of a row decides, "+
			"the start is another %.0f hours earlier, and the end %.0f hours later", finding.Some(c.withoutZone), audit.MaxBehindUTC.Hours(), audit.MaxAheadOfUTC.Hours()))
	}
}

func (r *run) announceStart(start rowStart, c rowCounts) {
	byTime := !r.Request.FromTime.IsZero()
	byXmin := c.startsByAge == 0 && c.noStart == 0
	canBeExact := byXmin && byTime && len(c.withoutZone) == 0
	if start.checkpoint != nil {
		r.tell(fmt.Sprintf("the start is transaction %d, by the checkpoint of %s at %s", start.xid, printed(start.checkpoint.Time), start.checkpoint.Pos))
	}
	if start.commitTimes && byTime {
		r.tell("rows with a commit time before " + printed(start.time) + " are left out")
	}
	if c.startsByAge > 0 {
		r.warn(fmt.Sprintf("the start is by the age of rows, where no checkpoint or commit time applies, as after a rewrite. It is %s, with a margin "+
			"of %s for long transactions. Backdated rows, and those of longer transactions, may be missing", printed(start.time.Add(-ageMargin)), ageMarginText))
	}
	if c.noStart > 0 {
		r.warn(plural.Sprintf("%d row{|s} {has|have} no date to compare with the start, and {is|are} replayed at any age", c.noStart))
	}
	switch {
	case !byTime && c.selected > 0:
		r.warn("rows from before the start may be extra: those written shortly before it, or while an older transaction was open, or updated since")
	case c.maybeEarly > 0:
		r.warn(plural.Sprintf("%d row{|s} may be extra, because {it is|they are} dated before the start, or not at all", c.maybeEarly))
	case canBeExact && c.selected > 0:
		r.tell("the start is exact: each row is dated at or after it")
	}
}

func (r *run) announceEnd(c rowCounts) {
	until := printed(r.Request.ToTime)
	if c.endsByAge > 0 {
		r.warn("the end is by the age of rows, where no commit time applies, as after a rewrite. It is " + until +
			". Rows that are dated after their commit may be missing")
	} else {
		r.tell("the end is " + until + ", by commit time")
	}
	if c.maybeLate > 0 {
		r.warn(plural.Sprintf("%d row{|s} may be extra, because no commit time shows that {it|they} had committed by the end", c.maybeLate))
	}
	if c.maybeMissed > 0 {
		r.warn(plural.Sprintf("updated rows may be missing: %d row{|s} without a date {was|were} last written after the end, and {is|are} left out", c.maybeMissed))
	}
}

// commitTimeSQL is the commit time of a row's xmin, or NULL.
func commitTimeSQL(snapshot *table.Snapshot) string {
	if !snapshot.CommitTimes {
		return "null::timestamptz"
	}
	return "pg_xact_commit_timestamp(t.xmin)"
}

func timeSQL(at time.Time) string {
	return "timestamptz " + pg.QuoteLiteral(at.UTC().Format(time.RFC3339Nano))
}
