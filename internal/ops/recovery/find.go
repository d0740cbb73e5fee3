package recovery

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/route"
)

// readTimeout is how long a read may wait for data from the brokers while it has not reached the end of a partition.
const readTimeout = time.Minute

// find checks the possibly unpublished outbox rows against their topics, counts the missing ones, and adds their places to missing.
func (r *recovery) find(ctx context.Context, missing *spill.Table) (err error) {
	o := r.DB
	if r.book, err = delivery.Open(ctx, o, r.streak); err != nil {
		return err
	}
	if _, err = r.book.AwaitUpdates(ctx, o, func(text string) { r.tell("%s", text) }); err != nil {
		return err
	}
	if r.leftOutRows != nil {
		r.book.LeftOutRows = nil // the new condition replaces an earlier one
	}
	if r.reader, err = o.NewReader(ctx, broker.Patience{Timeout: readTimeout, Say: r.Say}); err != nil {
		return err
	}
	r.topics = map[string]*topic{}
	s := &search{recovery: r, missing: missing, join: join{spill.New("", entryBytes, sorterMemory)}, namer: delivery.NewNamer(o), router: route.New(r.RouteConfig())}
	defer func() { _ = s.join.Close() }() // it holds only temporary data
	if err := ops.Steps(ctx, s.readCandidates, s.readTwins, s.readRecords, s.checkCovered); err != nil {
		return err
	}
	if s.ignored > 0 {
		r.notef("%d {row is ignored, because its topic matches|rows are ignored, because their topics match} ignore.topics", s.ignored)
	}
	compacted := false
	err = s.unpaired(func(place []byte, needs byte) error {
		r.report.Missing++
		compacted = compacted || needs == sendingCompacted
		return missing.Add(place)
	})
	if err != nil {
		return err
	}
	if r.reader != nil {
		r.notef("found %d row{|s} in no topic", r.report.Missing)
	} else {
		r.notef("found %d {row that is|rows that are} not known to be delivered: %s cannot be read back", r.report.Missing, o.Broker.Traits().Name)
	}
	if compacted && r.kept != nil && r.unpublished && !r.drained && !r.DryRun {
		return errDrainFirst
	}
	return s.checkRelay(ctx)
}

// search is one call of find.
type search struct {
	*recovery
	join
	missing *spill.Table
	namer   *delivery.Namer
	router  *route.Router

	read    int64 // rows
	ignored int64 // rows
	unnamed int64 // records without an id
	counted bool  // a candidate has an id that another table may have too
	byName  bool  // a candidate is looked for by delivery.Named
	poison  error // the first row that can never be published
	others  int   // the number of further ones
}

// topic is what is known of a topic that rows go to.
type topic struct {
	broker.Topic
	name     string // its own, or that of its group if there are many topics
	complete bool   // it has every record that it was given
}

func (r *recovery) topic(ctx context.Context, name string) (t *topic, err error) {
	if t = r.topics[name]; t != nil {
		return t, nil
	}
	t = &topic{}
	if r.reader == nil {
		return t, nil
	}
	if t.Topic, err = r.reader.Describe(ctx, name); err != nil {
		return t, err
	}
	if t.Group != "" && len(r.topics) >= tally.MaxTopics {
		name = t.Group
		if known := r.topics[name]; known != nil {
			return known, nil
		}
	}
	t.name, r.topics[name] = name, t
	var starts broker.Offsets
	if t.Partitions > 0 {
		starts, err = r.reader.Starts(ctx, []string{name})
	}
	t.complete = !t.Compacted
	for _, start := range starts {
		t.complete = t.complete && start == 0
	}
	return t, err
}

// readCandidates adds each possibly unpublished outbox row to the join. If a bridge would halt at a row, it fails before anything is changed.
func (s *search) readCandidates(ctx context.Context) error {
	sources := s.Database.Sources()
	err := ops.ReadMessages(ctx, s.snapshot, s.router, s.Ignoring(), s.queries(), func(row *table.Row, m *route.Message, broken *table.RowError) error {
		s.read++
		s.findings.See(row)
		s.progress(stageCandidates, s.read, s.report.Candidates)
		if s.book.Rewritten(row) {
			s.rewritten, s.bound.from = true, time.Time{}
		}
		facts, err := s.book.Facts(row, delivery.Findings{Gap: true, ListedOnly: true})
		ruling := facts.ForRepair()
		switch known := facts.State; {
		case known.Open():
			s.book.Keys.Postpone(delivery.KeyOf(s.router, &row.Event), row.Event.XID)
			return s.missing.Add(placeOf(row)) // the publisher parks its key when it meets the row
		case known == delivery.Ignored:
			s.ignored++
		case err != nil, known.Withheld(), broken != nil && !ruling.Publishes(false):
			return err
		case broken == nil:
			return s.candidate(ctx, row, m, ruling)
		case publish.Diverts(sources[row.Event.Source], broken.Kind):
			return s.row(delivery.Digest{}, 0, placeOf(row), sending)
		case s.transaction != nil:
			s.reportLost(broken)
		case s.poison == nil:
			s.poison = broken
		default:
			s.others++
		}
		return nil
	})
	if s.others > 0 {
		s.poison = fmt.Errorf("%w (and %d more)", s.poison, s.others)
	}
	return cmp.Or(err, s.poison)
}

func (s *search) candidate(ctx context.Context, row *table.Row, m *route.Message, ruling delivery.Ruling) error {
	t, err := s.topic(ctx, m.Topic)
	if err != nil {
		return err
	}
	needs := byte(sending)
	switch {
	case !ruling.Publishes(t.complete):
		needs = nothing
	case !ruling.InDoubt: // it was delivered, perhaps with another configuration, so any record with its id will do
		needs = nothing
		if err := s.row(delivery.Named(m), uint64(s.read), placeOf(row), sending); err != nil {
			return err
		}
		s.byName = true
	case t.Compacted && !t.Assumed:
		needs = sendingCompacted
	}
	if needs != nothing {
		s.writes.To(m.Topic)
	}
	s.counted = s.counted || !row.HasUUID()
	return s.row(s.namer.Identity(m), uint64(s.read), placeOf(row), needs)
}

// readTwins adds the rows that are no candidates, if one of them may have the id, key and value of a candidate in another table. Its record
// must not pass for the candidate's.
func (s *search) readTwins(ctx context.Context) error {
	queries := s.Queries()
	if !s.counted || len(queries) < 2 || s.bound.since == 0 || s.reader == nil {
		return nil
	}
	return ops.ReadMessages(ctx, s.snapshot, s.router, s.Ignoring(), queries, func(row *table.Row, m *route.Message, _ *table.RowError) error {
		if m == nil || row.XID >= s.bound.since || s.topics[m.Topic] == nil && len(s.topics) <= tally.MaxTopics {
			return nil
		}
		if known, err := s.book.Row(row); err != nil || known.Withheld() {
			return err
		}
		return s.row(s.namer.Identity(m), 0, placeOf(row), nothing)
	})
}

// readRecords adds the records of the candidates' topics to the join.
func (s *search) readRecords(ctx context.Context) error {
	return s.readTopics(ctx, slices.Sorted(maps.Keys(s.topics)), s.bound.from, func(id delivery.Digest, k *broker.Stored) error {
		side, write := byte(original), fmt.Sprint(k.Partition, k.Offset)
		if at, ok := k.Header(s.Kafka.PositionHeader); ok {
			write = string(at)
		} else if _, ok := k.Header(event.HeaderReplay); ok {
			side, write = replayed, ""
		}
		if err := s.record(id, side, write); err != nil || !s.byName {
			return err
		}
		return s.record(delivery.Named(&k.Message), side, write)
	})
}

// readTopics visits the events in those of the topics that exist, starting at time from (zero: the beginning).
func (s *search) readTopics(ctx context.Context, names []string, from time.Time, visit func(delivery.Digest, *broker.Stored) error) error {
	if s.reader == nil {
		return nil
	}
	names = slices.DeleteFunc(names, func(name string) bool { return s.topics[name].Partitions == 0 })
	what := broker.Range{Topics: names, Since: from, Progress: func(done, total int64) { s.progress(stageTopics, done, total) }}
	return s.reader.Read(ctx, what, func(k *broker.Stored) error {
		if k.ID() == nil {
			s.unnamed++
		}
		if !s.namer.Ours(&k.Message) {
			return nil
		}
		return visit(s.namer.Identity(&k.Message), k)
	})
}
