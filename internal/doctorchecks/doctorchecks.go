// Package doctorchecks has the checks of `walferry doctor` that all sources share. Each source runs them among its own,
// where their conditions are met.
package doctorchecks

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source"
)

// Timeout is how long all checks of one database together may take, unless `walferry doctor` has a longer --timeout.
const Timeout = 30 * time.Second

// Database is a database that is being checked, with the findings so far.
type Database struct {
	finding.List
	DB     database.DB // the source resolves its patterns
	Conn   *pgx.Conn
	Config pg.Target // that Conn was opened with

	Broker         finding.Broker
	Connections    int           // the limit that the role needs for the whole configuration
	Slots          Slots         // that the whole configuration has on this server
	TransactionAge time.Duration // older transactions are reported; zero means one hour
	// Running returns the status of the instance that knows best whether events move, or nil.
	Running func() *monitor.Status
	// Assess returns what `walferry status` says. Only its first call asks the servers.
	Assess func(context.Context) flow.Assessment
	// InspectTables returns the warnings about the outbox tables that `walferry init` prints too.
	InspectTables func(context.Context, database.DB, *pgx.Conn) (finding.List, error)

	Grants   []string // the statements that let a repair read the outbox tables
	Readable bool     // there is a store, and it can be read; see InspectStore
}

// Slots has the names of replication slots.
type Slots struct {
	Streamed  []string // each needs a walsender too
	Retention []string
}

// InspectStore lets the store check itself, and sets Readable. The caller reports the findings that apply to its
// source.
func (d *Database) InspectStore(ctx context.Context, systemID string) (found finding.Store) {
	if d.DB.Store != nil {
		found = d.DB.Store.Check(ctx, systemID, d.Broker)
		d.Readable = found.Unreadable == ""
	}
	return found
}

// ReportProgress reports a verdict, unless events move.
func (d *Database) ReportProgress(v *flow.Judgement) {
	const name, why = "progress", "no event is published meanwhile"
	repeatsBroker := v.Side == flow.Broker && d.Broker.Outage() != nil && d.Running() == nil
	switch {
	case v.Alarming() && repeatsBroker:
		d.Add(finding.Note, name, v.Sentence(), why)
	case v.Alarming():
		d.Add(finding.Failure, name, v.Sentence(), why, CureOf(v)...)
	case v.Is(flow.Decoding):
		d.Add(finding.Note, name, v.Sentence(), why, v.Cure)
	case v.Is(flow.Unknown):
		d.Add(finding.Note, name, v.Sentence(), "events may be waiting")
	}
}

// CureOf returns the next step of a verdict: its text, and then its statement or its command on a line of its own.
func CureOf(v *flow.Judgement) []string {
	switch {
	case v.Next == nil:
		return []string{"walferry status"}
	case v.Next.SQL != "":
		return []string{v.Cure, v.Next.SQL + ";"}
	case v.Next.Command != nil:
		return []string{v.Cure, v.Next.Line()}
	}
	return []string{v.Cure}
}

// checkAudit reports the latest audit, which may be nil, the old rows that remain, and what keeps the bridge from
// auditing and pruning. ended is the result of checkEvidence: a repair may be newer than the last attempt to prune.
func (d *Database) checkAudit(ctx context.Context, r *audit.Report, ended map[string]bool) error {
	const name = "audit"
	switch {
	case r == nil:
	case r.Alarming():
		d.Add(finding.Failure, name, strings.Join(r.Details(), "; "), "consumers do not have these events, and `walferry prune` keeps their periods",
			"this says what it will publish, and asks first:", "walferry repair")
	case r.UnknownRows > 0 || r.UncomparedRows > 0 || r.VerifiedRows == 0:
		d.Add(finding.Note, name, r.String(), "")
	default:
		d.OK(name, "%s", r)
	}
	if r != nil && r.ChangedRows > 0 {
		d.Add(finding.Warning, "changed rows", r.Changed[0].Change(), "an update is not an event, so consumers have the former content",
			"if that is intended, as when data is erased, do nothing. Otherwise let the service insert a new row for each event")
	}
	if running := d.Running(); running != nil {
		if running.Pruned.Failed() {
			d.Add(finding.Warning, "keep", running.Pruned.Error, "the outbox grows")
		}
		for _, rows := range running.Pruned.Remaining().Reasons {
			if ended[rows.Reason] {
				d.Add(finding.Note, "keep", plural.Sprintf("%d old {row was|rows were} kept, and the next run deletes {it|them}", rows.Rows), "")
				continue
			}
			d.Add(finding.Warning, "keep", "kept "+rows.String(), "the outbox has rows that are older than keep", rows.Hint)
		}
	}
	found, err := CheckUpkeep(ctx, d.DB, d.Conn)
	d.Take(found)
	if err != nil {
		return err
	}
	return d.checkGrowth(ctx)
}

// CheckDelivery reports events that the bridge has not delivered, or cannot vouch for. The stored progress must agree
// with the source. held says that a bridge holds the source. name is that under which a halt is reported.
func (d *Database) CheckDelivery(ctx context.Context, held bool, name string) error {
	poison, err := halt.Read(ctx, d.DB)
	if err != nil {
		return err
	}
	switch n := halt.Open(poison); {
	case n == nil:
	case n.Unproven:
		d.Add(finding.Warning, name, "sessions fail at event "+n.Position+": "+n.Reason, halt.WhyUnproven, "walferry dlq show")
	case !held: // a bridge that halts releases its source
		d.Add(finding.Failure, name, "halted before event "+n.Position+": "+n.Reason,
			"no later event is published, and all wait in Postgres", "walferry dlq show")
	}
	if keys := poison.Unreadable; len(keys) > 0 {
		d.Add(finding.Warning, "stored values", "cannot be read: "+strings.Join(keys, ", "), "they have no effect, so a decision among them does not count",
			"find out who wrote them to "+d.DB.Store.Place()+"; walferry does not delete them")
	}
	if err := d.checkGaps(ctx); err != nil {
		return err
	}
	report, err := database.ReadAudit(ctx, d.DB)
	if err != nil {
		return err
	}
	ended := d.checkEvidence(ctx, report)
	if err := d.checkAudit(ctx, report, ended); err != nil {
		return err
	}
	return d.checkIDs(ctx)
}

// checkGaps reports the accepted gaps that are still open.
func (d *Database) checkGaps(ctx context.Context) error {
	if d.DB.Store == nil {
		return nil
	}
	values, err := d.DB.Store.Read(ctx)
	if gaps := source.OpenGaps(values, d.DB.CheckpointKey()); len(gaps) > 0 {
		d.Add(finding.Note, "delivery", source.GapAccepted, "no row is pruned while it is open", source.HowToCloseGaps(gaps))
	}
	return err
}

// checkEvidence reports dead letters, and the rows that are left out, were ignored or are unproven. report is the latest
// audit, or nil. The result is true for the name of each delivery.PruneDecision that no row can have now.
func (d *Database) checkEvidence(ctx context.Context, report *audit.Report) (ended map[string]bool) {
	const name, why = "dead letters", "consumers do not have these events"
	evidence, err := delivery.Open(ctx, d.DB, nil)
	if err != nil {
		d.Add(finding.Note, name, "unknown: "+err.Error(), "there may be events that consumers do not have")
		return ended
	}
	defer evidence.Close()
	ended = map[string]bool{
		delivery.IsLetter.String():  evidence.Open == 0,
		delivery.IsInAlarm.String(): report != nil && !report.Alarming() && len(report.Suspected) == 0,
		delivery.IsLeftOut.String(): !evidence.LeftOutRows.Holds() && evidence.Former == nil && !d.DB.ReadsTables,
	}
	if evidence.Open == 0 {
		d.OK(name, "none is open")
	} else {
		d.Add(finding.Warning, name, plural.Sprintf("%d {is|are} open, and %d {key is|keys are} parked", evidence.Open, len(evidence.Keys)), why,
			"walferry dlq list", "correct their cause, and then:", "walferry dlq retry")
	}
	if err := evidence.LeftOutRows.CheckSettled(); err != nil {
		d.Take(finding.List{{Status: finding.Note, Name: "left-out rows", Why: "`walferry prune` keeps them", Err: err}})
	}
	d.checkIgnored(ctx, evidence.Former)
	ended[delivery.IsUnproven.String()] = d.checkProof(evidence, report)
	return ended
}

// checkProof reports the tables with rows whose delivery neither the evidence nor the latest audit proves. report may be
// nil. It returns true if there is no such table.
func (d *Database) checkProof(evidence *delivery.Evidence, report *audit.Report) (allProven bool) {
	if why := evidence.WhyLost(); why != "" {
		d.Add(finding.Warning, "delivery", why, "consumers may not have these events, and `walferry prune` keeps "+evidence.WhichLost(), evidence.HowToSettle())
		return false
	}
	var unproven, added, excludable []string
	period := audit.Unknown
	if report.VerifiesAll() {
		period = audit.Verified
	}
	for _, t := range d.DB.Database.Outbox {
		if evidence.Excludable(t.Table) {
			excludable = append(excludable, t.Table)
		}
		if parts := evidence.Added(t.Table); len(parts) > 0 { // that may be newer than the audit
			added = append(added, parts...)
		} else if evidence.WorstFacts(t.Table, period).MayBeMissing() {
			unproven = append(unproven, t.Table)
		}
	}
	if len(excludable) > 0 && !d.DB.Database.Audit {
		d.Add(finding.Note, "delivery", "only the audit can prove it for "+finding.Some(excludable),
			delivery.WhyExcludable+". Nothing else would report the missing events, and `walferry prune` keeps the rows", "set audit: true")
	}
	if len(added) > 0 {
		d.Add(finding.Warning, "delivery", finding.Some(added)+" "+delivery.WhyAdded,
			"consumers may not have these events, and `walferry prune` keeps their rows", delivery.HowToSettle)
	}
	if len(unproven) == 0 {
		awaitsAudit := len(excludable) > 0 && period != audit.Verified
		return len(added) == 0 && !awaitsAudit
	}
	if running := d.Running(); running != nil && running.Lost != "" {
		d.Add(finding.Warning, "delivery", running.Lost, "consumers may not have these events, and `walferry prune` keeps their rows", delivery.HowToSettle)
		return false
	}
	if evidence.LeftOutRows.Holds() { // the note about those rows has the advice
		return false
	}
	causes := "an upgrade, a gap or the publication"
	if evidence.Class(unproven[0]) != "" {
		causes = "an upgrade, a gap or a change of the trigger or the partitions"
	}
	d.Add(finding.Note, "delivery", "unknown for rows from before "+causes+" of "+finding.Some(unproven),
		"such rows may never have been sent, or the broker has lost them, and `walferry prune` keeps them", delivery.HowToSettle)
	return false
}

// checkIgnored names the entries of ignore.topics, and reports the events that earlier ones may have left out.
func (d *Database) checkIgnored(ctx context.Context, former *ignored.Former) {
	const name = "ignored topics"
	if found := former.Report(ctx); found != nil {
		d.Add(finding.Warning, name, found.Reason, "consumers may not have these events, and `walferry prune` keeps their rows", found.Hint)
	}
	if patterns := d.DB.Database.Ignore.Topics; len(patterns) > 0 {
		d.OK(name, "%s", config.DescribeIgnored(patterns))
	}
}

// checkIDs reports ids that may repeat within a topic, and claim checks whose rows the bridge may not look up.
func (d *Database) checkIDs(ctx context.Context) error {
	outbox := d.DB.Database.Outbox
	var tables, columns, counted, grants []string
	for _, t := range outbox {
		tables = append(tables, t.Table)
		columns = append(columns, t.Columns[decode.RoleID])
	}
	var (
		i              int
		uuid, readable bool
	)
	rows, _ := d.Conn.Query(ctx, `select n::int - 1 as i, atttypid = 'uuid'::regtype as is_uuid,
			has_column_privilege(c.oid, attnum, 'SELECT') and has_schema_privilege(s.oid, 'USAGE') as readable
		from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
		join unnest($1::text[], $2::name[]) with ordinality as w(name, id, n) on name = nspname || '.' || relname
		join pg_catalog.pg_attribute on attrelid = c.oid and attname = id order by n`, tables, columns)
	_, err := pgx.ForEachRow(rows, []any{&i, &uuid, &readable}, func() error {
		if !uuid && !strings.Contains(outbox[i].Topic, "{table.") {
			counted = append(counted, tables[i])
		}
		if !readable && outbox[i].OnPoisonKind[string(route.TooLarge)] == config.ClaimCheck {
			name := pgx.Identifier(strings.SplitN(tables[i], ".", 2))
			role := pg.QuoteIdentifier(d.Conn.Config().User)
			grants = append(grants, fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT SELECT (%s) ON %s TO %[2]s;",
				name[:1].Sanitize(), role, pg.QuoteIdentifier(columns[i]), name.Sanitize()))
		}
		return nil
	})
	if len(counted) > 0 {
		d.Add(finding.Note, "ids", "other tables may use the ids of "+finding.Some(counted),
			"if they share a topic, a consumer that skips known ids drops events; walferry tells them apart by their content",
			"use UUIDs, or give each table a topic of its own")
	}
	if len(grants) > 0 {
		d.Add(finding.Warning, "claim checks", "role "+d.Conn.Config().User+" cannot look up their rows",
			"if a large row is deleted before it is published, consumers get a reference to nothing", grants...)
	}
	return err
}

// newestTested is the newest major version of Postgres that the tests run on.
const newestTested = 19

// CheckVersion warns of a major version that is newer than the tested ones. version is server_version_num.
func (d *Database) CheckVersion(version int) {
	if major := version / 10000; major > newestTested {
		d.Add(finding.Warning, "version", fmt.Sprintf("this walferry is not tested with Postgres %d, only up to %d", major, newestTested),
			"a new version may leave out rows in ways that walferry does not check", "upgrade walferry. Until then, keep audit: true, which finds such rows")
	}
}
