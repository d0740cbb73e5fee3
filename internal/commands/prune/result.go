package prune

import (
	"context"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/quote"
)

// Result is what was removed from one table. After a dry run, it is what would be removed.
type Result struct {
	Table   string             `json:"table"`
	Deleted int64              `json:"deleted_rows"`
	Dropped int                `json:"dropped_partitions"`
	Kept    int64              `json:"kept_rows"`              // old enough, but not known to be delivered, or still needed
	Reasons []monitor.KeptRows `json:"kept_because,omitempty"` // the kept rows, by the reason
}

// NotDeleted is the reason for rows that may be deleted, and that Postgres has kept. Each other reason is a
// delivery.PruneDecision.
const NotDeleted = "not_deleted"

// kept counts the old rows that stay, by their decision.
type kept [delivery.PruneDecisions]int64

func (t *pruner) result(ctx context.Context) Result {
	r := Result{Table: t.outbox.Table, Deleted: t.deleted, Dropped: t.dropped}
	for decision := delivery.Done + 1; decision < delivery.PruneDecisions; decision++ {
		if n := t.kept[decision]; n > 0 {
			which, hint := t.explainDecision(ctx, decision)
			r.Kept += n
			r.Reasons = append(r.Reasons, monitor.KeptRows{Reason: decision.String(), Rows: n, Which: which, Hint: hint})
		}
	}
	if t.notDeleted > 0 {
		r.Kept += t.notDeleted
		r.Reasons = append(r.Reasons, monitor.KeptRows{
			Reason: NotDeleted,
			Rows:   t.notDeleted,
			Which:  "that DELETE has not removed",
			Hint:   "look for a trigger or a rule on the table that prevents it. If another session has just changed or deleted them, the next run succeeds",
		})
	}
	return r
}

// explainDecision returns the words that follow "old rows", and what releases such rows.
func (t *pruner) explainDecision(ctx context.Context, decision delivery.PruneDecision) (which, hint string) {
	switch decision {
	case delivery.IsLetter:
		return "of open dead letters", "`walferry dlq retry` publishes or discards them"
	case delivery.IsNotSent:
		return "that polling has not sent", "if they are pending, `walferry status` says why they wait. " +
			"Rows that progress.where holds back, or whose status outbox.progress lacks, stay until you make them pending or delete them"
	case delivery.IsLeftOut:
		if t.wasIgnored.Rows > 0 {
			return "that walferry has left out, or may have, while ignore.topics had their topics", t.judge.Former.Advice(&t.wasIgnored)
		}
		return "that walferry has left out, or may have", t.judge.LeftOutRows.Advice()
	case delivery.IsInAlarm:
		return "of periods that have unsent rows, or may have", "`walferry audit` names the periods. " + audit.RepairHint
	case delivery.IsNotPassed:
		return "until the next run, written just now or after a transaction that is still open", t.endOldest(ctx)
	case delivery.IsForCompaction:
		return "until the other events of their keys are settled, because a topic is compacted", "release the other old rows first"
	case delivery.IsUnreleased:
		return describeBlockers(t.blockers)
	}
	worst := t.judge.WorstFacts(t.outbox.Table, audit.Unknown)
	if worst.MayBeExcluded && !worst.MayBeMissing() { // a repair would send nothing
		return "not known to be delivered", delivery.WhyExcludable + "; " + delivery.HowToProveExcludable
	}
	if t.audit == nil && t.judge.DoubtsNewRows(t.outbox.Table) {
		return "not known to be delivered", t.judge.HowToSettle() + ". " + delivery.WhyWrapped
	}
	return "not known to be delivered", t.judge.HowToSettle()
}

// describeBlockers names the readers that keep rows, and says how each releases them.
func describeBlockers(blockers []readers.Entry) (which, advice string) {
	var names, steps []string
	for _, e := range blockers {
		name := quote.Text(e.Reader)
		step := e.Advice()
		if len(blockers) > 1 {
			step = name + ": " + step
		}
		names = append(names, name)
		steps = append(steps, step)
	}
	return "that another walferry still needs, " + strings.Join(names, " and "), strings.Join(steps, ". ")
}

// oldestSQL returns the oldest transaction that has written: the name and the database of a prepared one, or else the
// process ID.
const oldestSQL = `/* walferry:oldest */ select gid, database, pid from (
		select gid, database::text, 0 as pid, age(transaction) as age from pg_catalog.pg_prepared_xacts
		union all select '', '', pid, age(backend_xid) from pg_catalog.pg_stat_activity where backend_xid is not null) open
	order by age desc limit 1`

// endOldest says how the transaction that holds rows back can be ended.
func (t *pruner) endOldest(ctx context.Context) string {
	var (
		name, database string
		pid            int
	)
	switch err := t.conn.QueryRow(ctx, oldestSQL).Scan(&name, &database, &pid); {
	case err != nil:
		return "the next run judges them"
	case pid != 0:
		return plural.Sprintf("if they stay, end the oldest transaction of the server, that of pid %d", pid)
	}
	return "a prepared transaction holds them back: in database " + quote.Text(database) +
		", run COMMIT PREPARED or ROLLBACK PREPARED " + quote.SQL(pg.QuoteLiteral(name))
}

// neededPartitions are the expired partitions on which one object depends.
type neededPartitions struct {
	object string
	names  []string
}

func (t *pruner) noteNeeded(l leaf, d dependent) {
	i := slices.IndexFunc(t.needed, func(n neededPartitions) bool { return n.object == d.Object })
	if i < 0 {
		i = len(t.needed)
		t.needed = append(t.needed, neededPartitions{object: d.Object})
	}
	t.needed[i].names = append(t.needed[i].names, l.Name)
}

func (n neededPartitions) String() string {
	which := namePartitions(n.names)
	if len(n.names) == 1 {
		return which + " stays, because " + quote.Text(n.object) + " depends on it"
	}
	return which + " stay, because " + quote.Text(n.object) + " depends on them"
}

// namePartitions names the first of some partitions, and counts the others.
func namePartitions(names []string) string {
	first := "partition " + quote.Text(names[0])
	if len(names) == 1 {
		return first
	}
	return plural.Sprintf("%s and %d other{|s}", first, len(names)-1)
}

// summary says what was removed, and what was left.
func (t *pruner) summary(r Result) string {
	text := plural.Sprintf("table %s: deleted %d row{|s}, dropped %d partition{|s}", t.name, t.deleted, t.dropped)
	if t.dryRun {
		text = plural.Sprintf("table %s: would delete %d row{|s} and drop %d partition{|s}", t.name, t.deleted, t.dropped)
	}
	switch {
	case t.truncated > 0 && t.dryRun:
		text += plural.Sprintf("; would truncate %d partition{|s}", t.truncated)
	case t.truncated > 0:
		text += plural.Sprintf("; truncated %d partition{|s}", t.truncated)
	}
	for _, n := range t.needed {
		text += "; " + n.String()
	}
	if t.busy > 0 {
		text += plural.Sprintf("; %d {partition stays|partitions stay} until the next run, because other transactions use {it|them}", t.busy)
	}
	for _, rows := range r.Reasons {
		text += "; kept " + rows.String() + ": " + rows.Hint
	}
	return text
}
