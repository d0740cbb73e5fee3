package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

// searchResult says which candidates must be published.
type searchResult struct {
	// places has each missing row. It also has the rows of open dead letters. The publisher does not send
	// those rows, but must meet them to park their keys at the right point.
	places *placeSet

	// toRead has the same rows, so that Postgres sorts only these for the publisher.
	toRead table.Places

	// missing counts the rows that must be published or made dead letters.
	missing int64

	// lost counts the rows of a skipped transaction that can be neither published nor made dead letters.
	lost int64

	// recordsWithoutID counts the records that cannot be matched with any row, because they have no id.
	recordsWithoutID int64

	// readBack says that the topics were read. If it is false, every candidate that is in doubt counts as missing.
	readBack bool

	// inCompactedTopic says that a missing row goes to a compacted topic, where the order decides the value of a key.
	inCompactedTopic bool

	// rewritten says that a rewrite of its table may have given a candidate its transaction ID. That row may be much
	// older than the checkpoint.
	rewritten bool

	// streakRefuted says that a row from before the bound is recorded as delivered, and has no record: see
	// checkCovered.
	streakRefuted bool

	// writes has the topics whose permissions a dry run checks.
	writes commands.Writes
}

// add notes a row that the publisher must meet.
func (r *searchResult) add(at place) error {
	r.toRead.Add(at.relation(), at.tuple())
	return r.places.add(at)
}

// addMissing notes a row that has no record, and needs one.
func (r *searchResult) addMissing(at place, needs byte) error {
	r.missing++
	if needs == sendingCompacted {
		r.inCompactedTopic = true
	}
	return r.add(at)
}

// search is one call of find.
type search struct {
	*request
	rows   *candidates
	join   join
	namer  *delivery.Namer
	router *route.Router

	// reader is nil if the broker cannot be read back.
	reader broker.Reader

	// topics has the topics that were described so far, by topic.name. It stays empty if reader is nil.
	topics map[string]*topic

	// updated has the outbox tables that have updates.
	updated map[string]bool

	// result collects what find returns.
	result searchResult
}

// compare adds the rows and the records to the join, and notes the rows that remain without a record.
func (s *search) compare(ctx context.Context) (err error) {
	if s.updated, err = commands.Updated(ctx, s.rows.snapshot, s.rows.queries); err != nil {
		return err
	}
	seen, err := s.readCandidates(ctx)
	if err != nil {
		return err
	}
	s.result.rewritten = seen.rewritten
	if seen.mayShareID {
		if err := s.readOlderRows(ctx); err != nil {
			return err
		}
	}
	covered, err := s.newestCovered(ctx)
	if err != nil {
		return err
	}
	if err := s.readRecords(ctx, seen, &covered); err != nil {
		return err
	}
	if s.result.streakRefuted, err = s.checkCovered(ctx, &covered); err != nil {
		return err
	}
	if seen.ignored > 0 {
		s.notef("%d {row is ignored, because its topic matches|rows are ignored, because their topics match} ignore.topics", seen.ignored)
	}
	if err := s.join.unpaired(s.result.addMissing); err != nil {
		return err
	}
	if s.reader != nil {
		s.detailf("found %d row{|s} in no topic", s.result.missing)
	} else {
		s.detailf("found %d {row that is|rows that are} not known to be delivered: %s cannot be read back",
			s.result.missing, s.DB.Broker.Traits().Name)
	}
	return nil
}

// ownsOtherValue reports whether a record with the key and the id of a delivered row is that row's, whatever its value
// is. Any producer may use an id that is not a UUID, so then only an update explains another value.
func (s *search) ownsOtherValue(row *table.Row) bool {
	return row.HasUUID() || s.updated[row.Table()]
}

// scan is what readCandidates has seen. It decides what else must be read.
type scan struct {
	// rows counts the candidates that were read, and ignored the candidates that ignore.topics matches.
	rows, ignored int64

	// rewritten is searchResult.rewritten.
	rewritten bool

	// mayShareID says that the id of a candidate is not a UUID, so that another table may have the same id.
	mayShareID bool

	// byName says that a candidate is in the join under delivery.Named, so that the records must be too.
	byName bool
}

// readCandidates adds the candidates to the join. If a bridge would halt at a row, it fails before anything is
// published.
func (s *search) readCandidates(ctx context.Context) (scan, error) {
	var (
		seen        scan
		firstPoison error
		morePoison  int
	)
	sources := s.DB.Database.Sources()
	evidence := s.rows.evidence
	visit := func(row *table.Row, m *route.Message, broken *table.RowError) error {
		seen.rows++
		s.progress(stageCandidates, seen.rows, s.rows.count)
		if evidence.Rewritten(row) {
			seen.rewritten = true
		}
		facts, err := evidence.Facts(row, delivery.Findings{Gap: true, ListedOnly: true})
		s.rows.see(row, facts.State)

		decision := facts.ForRepair()
		decision.Settled = decision.Settled || evidence.Moved.Counted(row) // like the verified rows that are not read
		switch {
		case facts.State.Open():
			evidence.Keys.Postpone(delivery.KeyOf(s.router, &row.Event), &row.Event)
			return s.result.add(placeOf(row)) // the publisher parks its key when it meets the row
		case facts.State == delivery.Ignored:
			seen.ignored++
			return nil
		case err != nil, facts.State.Withheld():
			return err
		case broken == nil:
			return s.addCandidate(ctx, &seen, row, m, decision)
		}

		// Today's configuration cannot make a message of the row, so there is no record to look for.
		switch {
		case !decision.Publishes(false): // it is not in doubt
		case publish.Diverts(sources[row.Event.Source], broken.Kind):
			return s.result.addMissing(placeOf(row), sending) // the publisher makes the dead letter
		case s.rows.plan.transaction != nil:
			s.result.lost++
			if s.result.lost <= maxNamedRows {
				s.notef("lost: %v", broken)
			}
		case firstPoison == nil:
			firstPoison = broken
		default:
			morePoison++
		}
		return nil
	}
	queries := s.rows.queries
	if evidence.Open == 0 { // Postpone must get the rows of dead letters in their order
		queries = table.Ranked(queries)
	}
	if err := commands.ReadMessages(ctx, s.rows.snapshot, s.router, s.DB.Ignoring(), queries, visit); err != nil {
		return seen, err
	}
	if morePoison > 0 {
		return seen, fmt.Errorf("%w (and %d more)", firstPoison, morePoison)
	}
	return seen, firstPoison
}

// maxNamedRows is how many unpublishable rows are listed individually. Further rows are only counted.
const maxNamedRows = 100

// addCandidate adds a row with its message to the join, unless its topic is empty. It also adds a row that needs no
// record, so that the record of this row cannot count for another row with the same content.
func (s *search) addCandidate(ctx context.Context, seen *scan, row *table.Row, m *route.Message, decision delivery.RepairDecision) error {
	t, err := s.topic(ctx, m.Topic)
	if err != nil {
		return err
	}
	needs := byte(sending)
	byName := false
	switch {
	case !decision.Publishes(t.complete):
		needs = nothing
	case !decision.InDoubt && s.ownsOtherValue(row):
		// The row is recorded as delivered, perhaps in the format of another configuration. So it is sent again only if
		// no record has its key and id, whatever the value is.
		byName = true
	case t.Compacted && !t.Assumed:
		needs = sendingCompacted
	}
	if needs != nothing && !byName {
		s.result.writes.To(m.Topic)
	}
	if err := s.noteRow(ctx, t); err != nil {
		return err
	}
	switch {
	case t.empty && needs == nothing:
		return nil
	case t.empty:
		return s.result.addMissing(placeOf(row), needs)
	case byName:
		if err := s.join.row(delivery.Named(m), row.Event.Source, table.RankOf(row), placeOf(row), needs); err != nil {
			return err
		}
		seen.byName = true
		needs = nothing
	}
	seen.mayShareID = seen.mayShareID || !row.HasUUID()
	return s.join.row(s.namer.Identity(m), row.Event.Source, table.RankOf(row), placeOf(row), needs)
}

// manyRows spares small topics the look for a record, which costs several round trips.
const manyRows = 5000

// noteRow counts a candidate of a topic. Once there are many, it finds out whether the topic is empty.
func (s *search) noteRow(ctx context.Context, t *topic) error {
	t.rows++
	if t.empty || t.rows != manyRows {
		return nil
	}
	err := s.reader.Read(ctx, broker.Range{Topics: []string{t.name}}, func(*broker.Stored) error { return errFound })
	if errors.Is(err, errFound) {
		return nil
	}
	t.empty = err == nil
	return err
}

// readOlderRows adds the rows that are no candidates to the join. Such a row may have the id, key and value of a
// candidate in another table, and its record must not count for that candidate.
func (s *search) readOlderRows(ctx context.Context) error {
	queries := s.rows.resolved.Queries()
	bound := s.rows.plan.bound
	move := s.rows.plan.move
	hasOtherRows := !bound.selectsAll() || move.narrows()
	if len(queries) < 2 || !hasOtherRows || s.reader == nil {
		return nil
	}
	visit := func(row *table.Row, m *route.Message, _ *table.RowError) error {
		isCandidate := row.XID >= bound.since && !move.skips(row)
		if m == nil || isCandidate || !s.mayReadTopic(m.Topic) {
			return nil
		}
		if known, err := s.rows.evidence.Row(row); err != nil || known.Withheld() {
			return err
		}
		return s.join.row(s.namer.Identity(m), row.Event.Source, table.Rank{}, placeOf(row), nothing) // with the zero rank, it is paired first
	}
	return commands.ReadMessages(ctx, s.rows.snapshot, s.router, s.DB.Ignoring(), table.Unsorted(queries), visit)
}

// readRecords adds the records of the candidates' topics to the join. It also shows them to covered.
func (s *search) readRecords(ctx context.Context, seen scan, covered *coveredRow) error {
	from := s.rows.plan.bound.from
	if seen.rewritten {
		from = time.Time{}
	}
	return s.readTopics(ctx, slices.Sorted(maps.Keys(s.topics)), from, func(id delivery.Digest, k *broker.Stored) error {
		covered.see(id, k)
		side, write := s.writeOf(k)
		named := s.namer.Table(&k.Message)
		if err := s.join.record(id, named, side, write); err != nil {
			return err
		}
		if !seen.byName {
			return nil
		}
		return s.join.record(delivery.Named(&k.Message), named, side, write)
	})
}

// writeOf tells which write to an outbox table a record stands for. Redeliveries of a write share its position. A
// record without a position counts as a write of its own, unless it is a replay.
func (s *search) writeOf(k *broker.Stored) (side byte, write string) {
	if position, ok := k.Header(s.DB.Kafka.PositionHeader); ok {
		return original, string(position)
	}
	if _, ok := k.Header(event.HeaderReplay); ok {
		return replayed, ""
	}
	return original, fmt.Sprint(k.Partition, k.Offset)
}

// coveredRow is the newest outbox row that, according to the checkpoint, has already been published.
type coveredRow struct {
	// xid is the ID of the transaction that wrote the row. It is 0 if no row was found.
	xid uint64

	// table and id name the row for the user.
	table, id string

	topic string

	// digest identifies the record of the row. It is delivery.Named if anyValue is true, and otherwise Namer.Identity.
	digest   delivery.Digest
	anyValue bool

	// recorded says that the row is recorded as delivered.
	recorded bool

	// found says that its record was seen.
	found bool
}

// see notes whether a record is that of the row. id is the Namer.Identity of the record.
func (c *coveredRow) see(id delivery.Digest, k *broker.Stored) {
	if c.anyValue {
		id = delivery.Named(&k.Message)
	}
	if id != c.digest {
		return
	}
	if replay, _ := k.Header(event.HeaderReplay); !bytes.HasSuffix(replay, []byte(commands.Selective)) {
		c.found = true
	}
}

// errFound is returned by a callback to stop reading a topic or table at the first match.
var errFound = errors.New("found")

// checkCovered warns if the newest row that the checkpoint claims is published is missing from its topic. The
// checkpoint may then come from a clone of this server, or predate a restore from backup. In both cases this server has
// reused transaction IDs, so recovery skips rows that were never published. Without a slot, nothing else reveals this.
//
// refuted is true if that row is also recorded as delivered, and its topic is not known to be compacted.
func (s *search) checkCovered(ctx context.Context, covered *coveredRow) (refuted bool, _ error) {
	if covered.xid == 0 || covered.found {
		return false, nil
	}
	t, err := s.topic(ctx, covered.topic)
	if err != nil {
		return false, err
	}
	from := s.byCommit(earliestRecord(covered.xid, s.rows.plan.history))
	err = s.readTopics(ctx, []string{t.name}, from, func(id delivery.Digest, k *broker.Stored) error {
		covered.see(id, k)
		if covered.found {
			return errFound
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	s.notef("warning: the checkpoint says that row %.100q of %s was published, but topic %s does not have it. If it has not expired there, older rows may be missing too: "+
		"a copy of this server wrote the checkpoint, or this server was restored from a backup. `walferry repair` publishes such rows",
		covered.id, covered.table, covered.topic)
	knownCompacted := t.Compacted && !t.Assumed
	return covered.recorded && !knownCompacted, nil
}

// newestCovered finds the newest outbox row that the checkpoint claims is published. It ignores dead-lettered rows.
func (s *search) newestCovered(ctx context.Context) (covered coveredRow, err error) {
	// With skip_replicated, rows that have a replication origin are never published.
	if s.rows.plan.bound.selectsAll() || s.reader == nil || s.DB.Database.SkipReplicated {
		return covered, nil
	}
	var (
		newest uint64
		query  table.Query // selects the rows of transaction newest
	)
	for _, t := range s.rows.tables {
		if t.NewestOlderXID > newest {
			newest = t.NewestOlderXID
			query = t.NewestOlder
		}
	}
	if newest == 0 {
		return covered, nil
	}
	visit := func(row *table.Row, m *route.Message, _ *table.RowError) error {
		facts, err := s.rows.evidence.Facts(row, delivery.Findings{})
		if err != nil || m == nil || facts.State.Withheld() {
			return err
		}
		covered = coveredRow{
			xid:      newest,
			table:    row.Table(),
			id:       string(row.Event.ID),
			topic:    m.Topic,
			digest:   s.namer.Identity(m),
			anyValue: facts.Settled || s.ownsOtherValue(row),
			recorded: facts.State == delivery.Delivered,
		}
		if covered.anyValue { // an earlier configuration may have had another format
			covered.digest = delivery.Named(m)
		}
		return errFound
	}
	// Any row of the transaction will do, and it may have written the whole table.
	err = commands.ReadMessages(ctx, s.rows.snapshot, s.router, s.DB.Ignoring(), table.Unsorted([]table.Query{query}), visit)
	if errors.Is(err, errFound) {
		err = nil
	}
	return covered, err
}

// readTimeout is how long a read may wait for data from the brokers while it has not reached the end of a partition.
const readTimeout = time.Minute

// topic is what is known of a topic that rows go to.
type topic struct {
	broker.Topic

	// name is the name of the topic, or the name of its group if there are too many topics to remember.
	name string

	// complete says that the topic has every record that it was given. A row without a record is then missing, even if
	// it is recorded as delivered.
	complete bool

	// empty says that the topic is known to have no record that can be read, so its rows need no join.
	empty bool

	// rows counts the candidates that go to the topic.
	rows int64
}

// topic describes a topic, and remembers it in s.topics. It returns an empty topic if the broker cannot be read back.
func (s *search) topic(ctx context.Context, name string) (*topic, error) {
	if known := s.topics[name]; known != nil {
		return known, nil
	}
	if s.reader == nil {
		return &topic{empty: true}, nil
	}
	described, err := s.reader.Describe(ctx, name)
	if err != nil {
		return nil, err
	}
	if described.Group != "" && len(s.topics) >= tally.MaxTopics {
		name = described.Group
		if known := s.topics[name]; known != nil {
			return known, nil
		}
	}
	t := &topic{Topic: described, name: name, complete: !described.Compacted, empty: described.Partitions == 0}
	if t.Partitions > 0 {
		starts, err := s.reader.Starts(ctx, []string{name})
		if err != nil {
			return nil, err
		}
		for _, start := range starts {
			t.complete = t.complete && start == 0
		}
	}
	s.topics[name] = t
	return t, nil
}

// mayReadTopic reports whether a topic is in s.topics, or may belong to a group that is.
func (s *search) mayReadTopic(name string) bool {
	mayHaveGroups := len(s.topics) > tally.MaxTopics
	return s.topics[name] != nil || mayHaveGroups
}

// readTopics visits the events in those of the topics that exist, starting at time from (zero: the beginning).
func (s *search) readTopics(ctx context.Context, names []string, from time.Time, visit func(delivery.Digest, *broker.Stored) error) error {
	if s.reader == nil {
		return nil
	}
	names = slices.DeleteFunc(names, func(name string) bool { return s.topics[name].Partitions == 0 })
	if err := s.noteHolders(ctx, names); err != nil {
		return err
	}
	what := broker.Range{
		Topics:   names,
		Since:    from,
		Progress: func(done, total int64) { s.progress(stageTopics, done, total) },
	}
	return s.reader.Read(ctx, what, func(k *broker.Stored) error {
		if k.ID() == nil {
			s.result.recordsWithoutID++
		}
		if !s.namer.Ours(&k.Message) {
			return nil
		}
		return visit(s.namer.Identity(&k.Message), k)
	})
}

// noteHolders notes topics before their records are accepted in place of rows.
func (s *search) noteHolders(ctx context.Context, names []string) error {
	if s.DryRun {
		return nil
	}
	holders, err := delivery.FindHolders(ctx, s.DB, s.reader, names)
	if err != nil {
		return err
	}
	return holders.Note(ctx, s.DB)
}
