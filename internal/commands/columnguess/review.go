package columnguess

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/poll"
)

// The usual names of columns, as Simplified returns them.
const (
	// CreationNames are those of the time at which a row was written.
	CreationNames = "createdat createdon created creationtime createdate occurredat occurredon timestamp publicationdate senttime added"
	// PartitionNames are those of the partition of a Kafka topic. Others, such as partition_id, often divide the rows among relays.
	PartitionNames = "partition kafkapartition topicpartition"

	bookkeepingNames = CreationNames + " insertedat updatedat updatedon updated modifiedat lastmodified lasterror error errormessage"
)

// isBookkeeping reports whether the column only records what has happened to a row.
func (c Column) isBookkeeping() bool {
	isOurs := c.Kind == "xid8" || c.Name == config.OwnOrder
	return c.Counted || c.Key || isOurs || len(Columns{c}.Named(bookkeepingNames)) > 0
}

// Use is what a configuration does with a table.
type Use struct {
	Read     []string               // the columns that records are made of, or that an option names
	Order    string                 // the column that sorts rows, or ""
	TextKey  string                 // the column whose text is the key, or ""
	Progress config.ProgressOptions // zero with the WAL
	Kafka    bool
	NoCounts bool // do not read rows

	Tombstones Tombstones
}

// Unsent returns the SQL condition for rows that are not marked as sent, or "" if no row is marked. It does not have progress.where.
func (t *Table) Unsent(u Use) string {
	if !u.Progress.Marks() {
		return ""
	}
	u.Progress.Where = ""
	polled := &poll.Table{Progress: u.Progress}
	polled.Columns = map[string]poll.Column{u.Progress.Column: {Kind: t.Columns.Get(u.Progress.Column).Kind}}
	return polled.At(poll.Place{}).Pending()
}

// Rows describes a number of rows that meet Unsent.
func (u Use) Rows(n int64) string {
	if u.Progress.Marks() {
		return strings.Replace(Rows(n), " row", " unsent row", 1)
	}
	return Rows(n)
}

// Review names the columns that may decide whether, when or where a row is sent, and that u does not follow. A finding.Failure has an Err.
func (t *Table) Review(ctx context.Context, u Use) (found finding.List, err error) {
	p := u.Progress
	t.reviewDefault(&found, p)
	if err := t.reviewCache(ctx, &found, t.Columns.Get(u.Order)); err != nil {
		return nil, err
	}
	if c := t.Columns.Get(u.TextKey); c.Kind == "bytea" {
		found.Add(finding.Note, "key", fmt.Sprintf("column %s of %s is a bytea", c.SQL, t.Name), `keys are published as Postgres prints them, \x and hex digits`,
			"for its bytes, set outbox.bytea_key: bytes before the first event. A later change moves keys to other partitions")
	}
	if p.Marks() && !u.NoCounts {
		found = append(found, t.ReviewTombstones(ctx, u.Tombstones, t.Unsent(u))...)
	}
	open := t.Columns.Where(func(c Column) bool { return c.Name != p.Column && c.Name != p.SentAt && !c.In(p.Where) })
	named := t.reviewHolds(ctx, &found, open.Holds(), u)
	unread := open.Where(func(c Column) bool {
		return !slices.Contains(u.Read, c.Name) && !slices.Contains(named, c) && !c.isBookkeeping()
	})
	if c := unread.Named(PartitionNames).Where(Column.IsInteger).First(); c.Name != "" && u.Kafka {
		found.Suspect("partition", fmt.Sprintf("column %s of %s may say which partition a row is for", c.SQL, t.Name),
			"walferry chooses the partition by the key", "if it does, name it in outbox.columns.partition")
		unread = unread.Where(func(other Column) bool { return other != c })
	}
	if len(unread) > 0 {
		found.Add(finding.Note, "unread columns", fmt.Sprintf("%s has columns that walferry does not read (%s)", t.Name, unread),
			"they have no effect on whether, when or where a row is sent", "if a relay went by one of them, see docs/guides/tables.md")
	}
	return found, nil
}

// reviewDefault reports a column of the progress in which new rows are not pending.
func (t *Table) reviewDefault(found *finding.List, p config.ProgressOptions) {
	c := t.Columns.Get(p.Column)
	if !p.Marks() || c.Default == "" {
		return
	}
	initial, byValue := ConstantOf(c.Default), p.By == config.ByStatus || p.By == config.ByDelete
	what := fmt.Sprintf("column %s of %s has the default %s", c.SQL, t.Name, c.Default)
	switch {
	case !byValue && c.StartsSent(), p.By == config.ByStatus && initial == p.Sent:
		next := fmt.Sprintf("name the column that a relay sets when it has sent a row. If it is this one: ALTER TABLE %s ALTER %s DROP DEFAULT", t.Name, c.SQL)
		found.Fail("progress", "new rows are never published", hint.Errorf(next, "%s, so new rows look sent and would not be published", what))
	case byValue && initial != "" && !c.IsBool() && !slices.Contains(p.Pending, initial):
		found.Suspect("progress", what+", which is not among the pending values", "a row that keeps it is never published",
			"if such rows are to be published, add the value to outbox.progress.pending")
	}
}

// cacheSQL finds the sequence of an identity column, or one that the default of a column calls.
const cacheSQL = `/* walferry:cache */ select format('%I.%I', nspname, relname), seqcache
	from pg_catalog.pg_attribute a left join pg_catalog.pg_attrdef f on (adrelid, adnum) = (attrelid, attnum)
	cross join lateral (
		select objid from pg_catalog.pg_depend where (refclassid, refobjid, refobjsubid) = ('pg_catalog.pg_class'::regclass, attrelid, attnum) and deptype = 'i'
		union select refobjid from pg_catalog.pg_depend where (classid, objid) = ('pg_catalog.pg_attrdef'::regclass, f.oid)) as used(relid)
	join pg_catalog.pg_sequence on seqrelid = relid join pg_catalog.pg_class c on c.oid = relid join pg_catalog.pg_namespace s on s.oid = relnamespace
	where attrelid = $1 and attname = $2 and seqcache > 1 limit 1`

// CheckCache returns a *hint.Error if sessions take the numbers of a column in advance, so that these have no order.
func (t *Table) CheckCache(ctx context.Context, name string) error {
	c := t.Columns.Get(name)
	if !c.Counted {
		return nil
	}
	var sequence string
	var cache int64
	switch err := t.conn.QueryRow(ctx, cacheSQL, t.oid, c.Name).Scan(&sequence, &cache); {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return fmt.Errorf("read the sequence of column %s of table %s: %w", c.SQL, t.Name, err)
	}
	return hint.Errorf("ALTER SEQUENCE "+sequence+" CACHE 1;", "column %s of %s sorts the rows, and its sequence has CACHE %d", c.SQL, t.Name, cache)
}

// reviewCache reports a result of CheckCache.
func (t *Table) reviewCache(ctx context.Context, found *finding.List, c Column) error {
	err := t.CheckCache(ctx, c.Name)
	wrong, isWrong := errors.AsType[*hint.Error](err)
	if !isWrong {
		return err
	}
	found.Add(finding.Warning, "order", wrong.Reason,
		"each session takes numbers in advance, so events of a key that are read from the table may change places", wrong.Hint)
	return nil
}

// reviewHolds warns of each hold that its name or the rows make likely, and returns their columns.
func (t *Table) reviewHolds(ctx context.Context, found *finding.List, holds []Hold, u Use) (named Columns) {
	// Without marks, old rows cannot be told from new ones, so only a time in the future is evidence.
	holds = slices.DeleteFunc(holds, func(h Hold) bool { return !h.Sure && h.Reason != NotDue && !u.Progress.Marks() })
	var conditions []string
	for _, h := range holds {
		conditions = append(conditions, h.Held())
	}
	var counts []int64
	if len(holds) > 0 && !u.NoCounts {
		counts = t.Count(ctx, t.Unsent(u), conditions...)
	}
	for i, h := range holds {
		if !h.Sure && (counts == nil || counts[i] == 0) {
			continue
		}
		extent := "its rows could not be counted"
		if counts != nil {
			extent = h.Extent(u.Rows(counts[i]))
		}
		why, cure := h.advice(u.Progress)
		found.Suspect("held rows", fmt.Sprintf("column %s of %s may say %s, and %s", h.SQL, t.Name, h.Meaning(), extent), why, cure)
		if h.Sure && !h.IsInteger() && counts != nil && counts[i] > 0 && (u.Progress.Marks() || h.Reason == NotDue) {
			found.Regrade(finding.Warning)
		}
		named = append(named, h.Column)
	}
	return named
}

// advice says what walferry does with the rows of a hold, and how to change that.
func (h Hold) advice(p config.ProgressOptions) (why, cure string) {
	condition := h.Condition()
	if condition == "" {
		condition = "the relay's condition on " + h.SQL
	}
	switch {
	case p.Marks():
		return "walferry publishes such rows at once", "to hold them back, add to outbox.progress.where: " + condition
	case p.By == config.BySnapshot:
		return "progress by snapshot publishes every row at once", "to hold rows back, use progress by marks, with outbox.progress.where: " + condition
	case h.Reason == NotDue:
		return "with the WAL there is no delayed delivery: walferry publishes every row at once",
			"insert a row when it is due, or use source: poll with outbox.progress.where: " + condition
	}
	return "with the WAL, walferry publishes every INSERT, and a backfill publishes older rows",
		"to leave them out of `walferry init --backfill`, add to --where: " + condition
}
