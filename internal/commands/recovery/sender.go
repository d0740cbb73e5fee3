package recovery

import (
	"cmp"
	"context"
	"slices"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// candidates are the rows of a snapshot that may not have been published, with
// what is recorded about them.
type candidates struct {
	plan     plan
	snapshot *table.Snapshot
	resolved *database.Resolved

	// queries select the candidates, with one query for each outbox table. They
	// return count rows.
	queries []table.Query
	count   int64

	// tables has the result of the only scan of each outbox table. The queries
	// come from there.
	tables []table.Located

	// evidence tells the state of a row by the streak and the dead letters.
	evidence *delivery.Evidence

	// leftOut has the rows that Options.Where excludes, which are not
	// candidates. It is nil without a condition.
	leftOut *delivery.LeftOutRows

	// findings collects the rows that are read and published, to correct the
	// totals. It is nil if the audit is off.
	findings *audit.Findings
}

// outcome is the result of publishMissing.
type outcome struct {
	// report lacks only its Start.
	report Report

	// leftOut and findings come from the candidates. They are stored with the
	// checkpoint.
	leftOut  *delivery.LeftOutRows
	findings *audit.Findings

	// writes and streakRefuted come from the searchResult.
	writes        commands.Writes
	streakRefuted bool

	// slot counts the missing rows that a kept slot will send.
	slot slotShare
}

// sender finds the candidates that their topics lack, and publishes them.
type sender struct {
	*request
	backfiller backfiller
}

// publishMissing finds and publishes the candidates that are missing from their
// topics. A dry run only counts them. After an error, the report of the outcome
// has the counts so far.
func (s sender) publishMissing(ctx context.Context, pg *primary, p plan, snapshot *table.Snapshot) (out outcome, err error) {
	// A table that was created just before the snapshot has rows that the new
	// slot does not send.
	resolved, err := s.DB.Resolve(ctx, pg.conn)
	if err != nil {
		return out, err
	}
	queries := s.queries(resolved, p)
	out.findings = database.NewFindings(s.DB)
	switch {
	case s.backfill && s.Where != "":
		out.leftOut, err = s.backfiller.leaveOut(ctx, snapshot, queries, pg.server.SystemID)
	case s.backfill:
		err = checkEarlierLeftOutRows(p.streak, pg.server.SystemID)
	}
	if err != nil {
		return out, err
	}
	if p.move != nil {
		if err := p.move.compare(ctx, snapshot, queries); err != nil {
			return out, err
		}
	}
	tables, err := s.locate(ctx, snapshot, queries)
	for i, t := range tables {
		queries[i] = t.Query
		out.report.Candidates += t.Rows
	}
	if err != nil {
		return out, err
	}
	if s.Bounded && p.bound.selectsAll() && out.report.Candidates > 0 {
		return out, ErrUnbounded
	}

	evidence, err := delivery.Open(ctx, s.DB, p.streak)
	if err != nil {
		return out, err
	}
	defer evidence.Close()
	if p.move != nil { // no row's state rests on a transaction ID, so updates do not matter
		evidence.Moved = p.move.totals
	} else if _, err := evidence.AwaitUpdates(ctx, s.DB, func(text string) { s.tell("%s", text) }); err != nil {
		return out, err
	}
	if out.leftOut != nil {
		evidence.LeftOutRows = nil // the new condition replaces the earlier condition
	}
	c := &candidates{
		plan:     p,
		snapshot: snapshot,
		resolved: resolved,
		queries:  queries,
		count:    out.report.Candidates,
		tables:   tables,
		evidence: evidence,
		leftOut:  out.leftOut,
		findings: out.findings,
	}

	found, err := s.find(ctx, c)
	out.report.Missing = found.missing
	out.report.Lost = found.lost
	out.writes = found.writes
	out.streakRefuted = found.streakRefuted
	if err != nil {
		return out, err
	}
	defer found.places.close()
	if found.inCompactedTopic && s.mayDrainFirst(p) {
		return out, errDrainFirst
	}
	if err := s.backfiller.checkRelay(ctx, c, found); err != nil {
		return out, err
	}

	left, share, err := s.leaveToSlot(ctx, c, found)
	out.slot = share
	out.report.Missing -= share.rows
	if err != nil {
		return out, err
	}
	defer left.close()
	if s.DryRun {
		return out, nil
	}

	if s.Found != nil {
		s.Found(s.forecast(p, snapshot, out))
	}
	if p.move != nil {
		p.move.announce(c, out.report.Missing, found.readBack)
	} else {
		s.backfiller.warnOfRepeats(p, out.report.Missing)
	}
	acked, err := s.publish(ctx, pg.server, c, found, left, out.report.Missing)
	out.report.Sent = acked.rows
	out.report.Topics = acked.byTopic
	out.report.First = acked.first
	out.report.Last = acked.last
	return out, err
}

// queries returns the queries for the candidates of a plan.
func (s sender) queries(resolved *database.Resolved, p plan) []table.Query {
	queries := resolved.Queries()
	for i := range queries {
		queries[i].Since = p.bound.since
		queries[i].Of = p.transaction
		queries[i].Where = s.Where
	}
	return queries
}

// locate finds and counts the candidates, and tells the user in which order
// they would be sent.
func (s sender) locate(ctx context.Context, snapshot *table.Snapshot, queries []table.Query) (tables []table.Located, _ error) {
	var total int64
	isBackfill := s.backfill && !s.restart
	caveatf := s.notef
	if isBackfill { // a note would follow the result
		caveatf = s.tell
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
		report := s.detailf
		if mayChangePlaces := order == table.ByXID && n > 0 && total > 1; mayChangePlaces {
			report = caveatf
		}
		report("checked %d row{|s} of %s.%s, ordered %s", n, q.Table.Schema, q.Table.Name, order)
		if isBackfill && n > 0 {
			if err := s.backfiller.warnOfTombstones(ctx, snapshot, q); err != nil {
				return tables, err
			}
		}
		if isBackfill && n > 1 {
			if err := s.backfiller.warnOfOrder(ctx, snapshot, q); err != nil {
				return tables, err
			}
		}
	}

	isKnown, err := knowsOrderBetween(ctx, snapshot, tables)
	if err == nil && !isKnown {
		caveatf("the order between the tables is not known, because they share no order column: " +
			"if a key has rows in several of them, an updated row may follow later events of that key")
	}
	return tables, err
}

// knowsOrderBetween reports whether the rows of different tables can be sorted among each other as well as within each table.
func knowsOrderBetween(ctx context.Context, snapshot *table.Snapshot, tables []table.Located) (bool, error) {
	var withRows int
	var queries []table.Query
	for _, t := range tables {
		queries = append(queries, t.Query)
		if t.Rows > 0 {
			withRows++
		}
	}

	hasColumn := func(q table.Query) bool { return snapshot.Order(q) == table.ByColumn }
	if withRows < 2 || !slices.ContainsFunc(queries, hasColumn) {
		return true, nil
	}
	return snapshot.Comparable(ctx, queries)
}

// find compares the candidates with their topics. Unless it fails, the caller
// must close the places of the result.
func (s sender) find(ctx context.Context, rows *candidates) (searchResult, error) {
	reader, err := s.DB.NewReader(ctx, broker.Patience{Timeout: readTimeout, Say: s.Say})
	if err != nil {
		return searchResult{}, err
	}
	if reader != nil {
		defer reader.Close()
	}
	one := &search{
		request: s.request,
		rows:    rows,
		join:    newJoin(spill.New("", entryBytes, sorterMemory)),
		namer:   delivery.NewNamer(s.DB),
		router:  route.New(s.DB.RouteConfig()),
		reader:  reader,
		topics:  map[string]*topic{},
		result:  searchResult{places: newPlaceSet(), readBack: reader != nil},
	}
	defer func() { _ = one.join.Close() }() // it holds only temporary data
	if err = one.compare(ctx); err != nil {
		one.result.places.close()
	}
	return one.result, err
}

// leaveToSlot returns the places of the missing rows that the kept slot will
// send, and that no other missing row must follow. Unless it fails, the caller
// must close left.
func (s sender) leaveToSlot(ctx context.Context, c *candidates, found searchResult) (left *placeSet, share slotShare, err error) {
	left = newPlaceSet()
	defer func() {
		if err != nil {
			left.close()
		}
	}()
	// After a move, the new totals must lack each row that the slot will count.
	beginsTotals := c.evidence.Moved != nil && c.count > 0
	needsSlotRows := found.missing > 0 || beginsTotals
	if !c.plan.keepsSlot() || !needsSlotRows {
		return left, share, nil
	}
	slot := &pending{
		published: c.plan.kept.From,
		until:     c.snapshot.LSN,
		maxRecord: int(s.DB.Kafka.MaxRecord),
		rows:      spill.NewTable(2*identityBytes+4, identityBytes),
	}
	defer slot.rows.Close()
	if err := slot.read(ctx, s.DB); err != nil {
		s.tell("warning: the rows that the slot still has are duplicated, and may pass its other events, because no copy of it can be read: %v", err)
		return left, slotShare{twice: found.missing}, ctx.Err()
	}

	queries, err := c.missingOrInSlot(ctx, found, slot)
	if err != nil {
		return left, share, err
	}
	var candidatesInSlot int64
	err = c.snapshot.ReadAll(ctx, queries, func(row *table.Row, _ *table.RowError) error {
		missing, findErr := found.places.has(row)
		known, evidenceErr := c.evidence.Row(row)
		idInSlot, inSlot, slotErr := slot.has(row)
		if err := cmp.Or(findErr, evidenceErr, slotErr); err != nil {
			return err
		}
		if inSlot {
			candidatesInSlot++
		}
		if inSlot && beginsTotals && known != delivery.LeftOut {
			c.findings.Unsee(row)
		}
		switch {
		case known.Withheld():
		case !missing && !inSlot:
		case missing && inSlot:
			share.rows++
			share.lowestXID = min(cmp.Or(share.lowestXID, row.XID), row.XID)
			return left.add(placeOf(row))
		case idInSlot || c.plan.publicationChanged:
			// This row is in its topic before the slot sends anything, and may
			// be later than the rows that were left so far. So the recovery
			// publishes those rows too. Any other missing row is from before
			// the slot's position, and may come first.
			share = slotShare{twice: share.twice + share.rows}
			left.close()
			left = newPlaceSet()
		}
		return nil
	})
	if err != nil {
		return left, share, err
	}
	publishesRows := share.rows < found.missing
	slotHasOtherEvents := candidatesInSlot < slot.events // such as logical messages and deleted rows
	if publishesRows && slotHasOtherEvents && s.mayDrainFirst(c.plan) {
		return left, share, errDrainFirst
	}
	if share.rows > 0 {
		s.tell("%d {row is|rows are} left to the slot, which still has {it|them}", share.rows)
	}
	return left, share, nil
}

// acknowledged counts the rows that the broker has acknowledged, for the
// Report.
type acknowledged struct {
	rows        int64
	byTopic     map[string]int64
	first, last Sent
}

func (a *acknowledged) add(s Sent) {
	if a.rows == 0 {
		a.first = s
	}
	a.last = s
	a.rows++
	a.byTopic[tally.Name(a.byTopic, s.Topic)]++
}

// publish sends the missing rows that are not left to the slot, in order, and
// waits for their acknowledgements. total is their number. It returns what was
// acknowledged, also after an error.
//
// It uses no Kafka transaction, even with exactly-once delivery, so consumers
// see the records immediately. If the process is killed, the next run finds
// them in the topics.
func (s sender) publish(ctx context.Context, server replication.Server, c *candidates, found searchResult,
	leftToSlot *placeSet, total int64,
) (*acknowledged, error) {
	acked := &acknowledged{byTopic: map[string]int64{}}
	if total == 0 {
		return acked, nil
	}
	// Usually the missing rows follow all that the bridge has published. In
	// these cases they may be older.
	late := c.plan.publicationChanged || found.rewritten || s.From != ""
	lastValues := &compaction.LastValues{DB: s.DB, Evidence: c.evidence, Say: s.Say}
	defer lastValues.Close()
	if c.leftOut != nil {
		lastValues.Evidence = c.evidence.With(c.leftOut)
	}
	if !late {
		lastValues.Tail = &c.plan.bound.from
	}
	if !late && found.readBack {
		// The events before a dead letter were found in their topics. So a
		// missing row follows the dead letter, whatever its transaction ID is.
		c.evidence.Keys.Passed()
	}
	rowSender := resend.Sender{
		DB:         s.DB,
		Server:     server,
		SlotStart:  c.plan.slotStart,
		Evidence:   c.evidence,
		LastValues: lastValues,
		Sink:       func(fail func(error)) broker.Config { return s.sinkConfig(acked, total, fail) },
		Late:       late,
		Timeout:    cmp.Or(s.AckTimeout, publish.Timeout),
	}
	sent, err := rowSender.Send(ctx, func(ctx context.Context, out *publish.Command) error {
		return c.snapshot.ReadAll(ctx, found.toRead.Narrow(c.queries), func(row *table.Row, broken *table.RowError) error {
			if missing, err := found.places.has(row); !missing {
				return err
			}
			if left, err := leftToSlot.has(row); left || err != nil {
				return err
			}
			if err := c.countPublished(row); err != nil {
				return err
			}
			_, err := out.Row(ctx, row, broken)
			return err
		})
	})
	if err != nil {
		return acked, err
	}
	for _, line := range sent.Counts.Lines() {
		s.note(line)
	}
	mayBeOutOfOrder := late || sent.Unordered
	hadCheckpoint := c.plan.stored != nil
	if acked.rows > 0 && mayBeOutOfOrder && hadCheckpoint {
		s.note("the bridge may have passed some of these rows: " + publish.Late)
	}
	return acked, nil
}

// sinkConfig configures a sink that adds each acknowledged row to acked, and
// calls Options.Progress and Options.Sent.
func (s sender) sinkConfig(acked *acknowledged, total int64, fail func(error)) broker.Config {
	cfg := s.DB.PublishingRows()
	cfg.Created = func(topic string) { s.note("created topic " + topic) }
	cfg.Acked = func(receipt Sent) {
		acked.add(receipt)
		s.progress(stageSending, acked.rows, total)
		if s.Sent == nil {
			return
		}
		if err := s.Sent(receipt); err != nil {
			fail(err)
		}
	}
	return delivery.Noting(s.DB, cfg)
}

// see notes a candidate in the findings. After a move they become the new
// totals, which get the verified periods from the comparison instead.
func (c *candidates) see(row *table.Row, known delivery.State) {
	switch {
	case c.evidence.Moved.Verifies(row):
	case c.plan.move != nil && known == delivery.LeftOut:
		c.findings.LeaveOut(row)
	default:
		c.findings.See(row)
	}
}

// countPublished notes for the totals a row that is about to be published,
// unless the bridge has already counted it as delivered or as a dead letter.
func (c *candidates) countPublished(row *table.Row) error {
	if c.findings == nil {
		return nil
	}
	known, err := c.evidence.Row(row)
	if known.Owed() {
		c.findings.Publish(row)
	}
	return err
}

// missingOrInSlot returns queries that select at least the candidates that are missing, or that the slot has. If every
// row is a candidate, it looks for them first, so that Postgres need not sort the whole table.
func (c *candidates) missingOrInSlot(ctx context.Context, found searchResult, slot *pending) ([]table.Query, error) {
	if !c.plan.bound.selectsAll() || len(c.queries) > 1 {
		return c.queries, nil
	}
	var places table.Places
	err := c.snapshot.ReadAll(ctx, table.Unsorted(c.queries), func(row *table.Row, _ *table.RowError) error {
		missing, findErr := found.places.has(row)
		_, inSlot, slotErr := slot.has(row)
		if missing || inSlot {
			places.Add(row.TableOID, row.Tuple)
		}
		return cmp.Or(findErr, slotErr)
	})
	return places.Narrow(c.queries), err
}
