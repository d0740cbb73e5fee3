package recovery

import (
	"context"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
)

// candidates are the rows of a snapshot that may not have been published, with what is recorded about them.
type candidates struct {
	plan     plan
	snapshot *table.Snapshot

	// queries select the candidates, with one query for each outbox table. They return count rows.
	queries []table.Query
	count   int64

	// tables has the result of the only scan of each outbox table. The queries come from there.
	tables []table.Located

	// evidence tells the state of a row by the streak and the dead letters.
	evidence *delivery.Evidence

	// leftOut has the rows that Options.Where excludes, which are not candidates. It is nil without a condition.
	leftOut *delivery.LeftOutRows

	// findings collects the rows that are read and published, to correct the totals. It is nil if the audit is off.
	findings *audit.Findings
}

// outcome is the result of publishMissing.
type outcome struct {
	// report lacks only its Start.
	report Report

	// leftOut and findings come from the candidates. They are stored with the checkpoint.
	leftOut  *delivery.LeftOutRows
	findings *audit.Findings

	// writes and streakRefuted come from the searchResult.
	writes        ops.Writes
	streakRefuted bool

	// slot counts the missing rows that a kept slot will send.
	slot slotShare
}

// publishMissing finds and publishes the candidates that are missing from their topics. A dry run only counts them.
// After an error, the report of the outcome has the counts so far.
func (r *recovery) publishMissing(ctx context.Context, pg *primary, p plan, snapshot *table.Snapshot) (out outcome, err error) {
	// A table that was created just before the snapshot has rows that the new slot does not send.
	if err := r.Resolve(ctx, pg.conn); err != nil {
		return out, err
	}
	queries := r.queries(p)
	out.findings = database.NewFindings(r.DB)
	switch {
	case r.backfill && r.Where != "":
		out.leftOut, err = r.leaveOut(ctx, snapshot, queries, pg.server.SystemID)
	case r.backfill:
		err = checkEarlierLeftOutRows(p.streak, pg.server.SystemID)
	}
	if err != nil {
		return out, err
	}
	tables, err := r.locate(ctx, snapshot, queries)
	for i, t := range tables {
		queries[i] = t.Query
		out.report.Candidates += t.Rows
	}
	if err != nil {
		return out, err
	}
	if r.Bounded && p.bound.selectsAll() && out.report.Candidates > 0 {
		return out, ErrUnbounded
	}

	evidence, err := delivery.Open(ctx, r.DB, p.streak)
	if err != nil {
		return out, err
	}
	defer evidence.Close()
	if _, err := evidence.AwaitUpdates(ctx, r.DB, func(text string) { r.tell("%s", text) }); err != nil {
		return out, err
	}
	if out.leftOut != nil {
		evidence.LeftOutRows = nil // the new condition replaces the earlier condition
	}
	c := &candidates{
		plan:     p,
		snapshot: snapshot,
		queries:  queries,
		count:    out.report.Candidates,
		tables:   tables,
		evidence: evidence,
		leftOut:  out.leftOut,
		findings: out.findings,
	}

	found, err := r.find(ctx, c)
	out.report.Missing = found.missing
	out.report.Lost = found.lost
	out.writes = found.writes
	out.streakRefuted = found.streakRefuted
	if err != nil {
		return out, err
	}
	defer found.places.Close()
	if found.inCompactedTopic && r.mayDrainFirst(p) {
		return out, errDrainFirst
	}
	if err := r.checkRelay(ctx, c, found); err != nil {
		return out, err
	}

	left, share, err := r.leaveToSlot(ctx, c, found)
	out.slot = share
	out.report.Missing -= share.rows
	if err != nil {
		return out, err
	}
	defer left.Close()
	if r.DryRun {
		return out, nil
	}

	if r.Counted != nil && out.report.Missing > *r.Counted {
		r.tell("%d {row is|rows are} missing by now, including those that were written since the count", out.report.Missing)
	}
	r.warnOfRepeats(p, out.report.Missing)
	acked, err := r.publish(ctx, pg.server, c, found, left, out.report.Missing)
	out.report.Sent = acked.rows
	out.report.Topics = acked.byTopic
	out.report.First = acked.first
	out.report.Last = acked.last
	return out, err
}

// queries returns the queries for the candidates of a plan.
func (r *recovery) queries(p plan) []table.Query {
	queries := r.Queries()
	for i := range queries {
		queries[i].Since = p.bound.since
		queries[i].Of = p.transaction
		queries[i].Where = r.Where
	}
	return queries
}

// locate finds and counts the candidates, and tells the user in which order they would be sent.
func (r *recovery) locate(ctx context.Context, snapshot *table.Snapshot, queries []table.Query) (tables []table.Located, _ error) {
	var total int64
	isBackfill := r.backfill && !r.restart
	caveatf := r.notef
	if isBackfill { // a note would follow the result
		caveatf = r.tell
	}
	for _, q := range queries {
		found, err := table.Locate(ctx, snapshot, q)
		if err != nil {
			return tables, err
		}
		tables = append(tables, found)
		n := found.Rows
		total += n
		order := snapshot.Order(q)
		report := r.detailf
		if mayChangePlaces := order == table.ByXID && n > 0 && total > 1; mayChangePlaces {
			report = caveatf
		}
		report("checked %d row{|s} of %s.%s, ordered %s", n, q.Table.Schema, q.Table.Name, order)
		if isBackfill && n > 0 {
			if err := r.warnOfTombstones(ctx, snapshot, q); err != nil {
				return tables, err
			}
		}
		if isBackfill && n > 1 {
			if err := r.warnOfOrder(ctx, snapshot, q); err != nil {
				return tables, err
			}
		}
	}
	return tables, nil
}
