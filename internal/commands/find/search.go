package find

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

const (
	// window is how many records are read at a place where the event is expected.
	window = 2000
	// budget limits the windows of all partitions together if no key chooses one, but each gets leastWindow.
	budget, leastWindow = 16_000, 100
	// clockSlack is how far the clock that made an id may be ahead of the one that dates its record.
	clockSlack = 5 * time.Minute
	// rounding is how far they differ on one clock: an id may round its time up, and a record rounds it down.
	rounding = 2 * time.Millisecond
)

// search looks for the records of one event, the cheapest way first:
//  1. in the partition of its key, a window of records from its time on;
//  2. if its id is a UUIDv7, at the offset where other ids have that time, because a large transaction or a backlog comes between the two times;
//  3. back from its time, in widening steps, because the clock that made the id may be ahead;
//  4. a window in each other partition, because the topic may have had fewer;
//  5. if the event should be there, the rest of its partition.
type search struct {
	*run
	event  *Event
	reader broker.Reader
	namer  *delivery.Namer
	ends   broker.Offsets
	starts broker.Offsets
	since  time.Time            // zero if nothing tells
	visit  func(*broker.Stored) // if not nil, gets each record in the place of event
	idTime int64                // see timeOf

	before  int64                     // Report.Read at the start
	whole   map[broker.Partition]bool // those that were read from start to end
	foreign string                    // another database that has written a record with the id
	expired bool                      // records of its time are deleted
	thinned bool                      // its topic may have lost it to compaction

	differing bool // a record has the id and the key of the row, and other content that an update may explain
}

// outcome is what a search that has found nothing can say.
type outcome struct {
	absent bool // the broker would still have the record
	why    string
}

func newSearch(r *run, e *Event) *search {
	named := r.DB
	if e.row != nil { // with the tables that match patterns
		named = r.resolved
	}
	s := &search{run: r, event: e, namer: delivery.NewNamer(named), since: r.Since, idTime: timeOf([]byte(r.ID))}
	s.before, s.whole = r.report.Read, map[broker.Partition]bool{}
	switch {
	case r.All, !r.Since.IsZero():
	case e.row != nil && !e.row.time.IsZero():
		s.since = e.row.time.Add(-rounding)
	case s.idTime != 0:
		s.since = time.UnixMilli(s.idTime).Add(-rounding)
	case e.row != nil && !e.row.notBefore.IsZero():
		s.since = e.row.notBefore.Add(-time.Minute) // a checkpoint is written after its snapshot
	}
	return s
}

func (s *search) outcome() outcome {
	const expired = "the broker has deleted the records of that time"
	switch partial := len(s.whole) < len(s.ends) || s.event.row == nil && len(s.Topics) > 0; {
	case s.foreign != "":
		return outcome{why: "the record with this id is of a row in database " + s.foreign}
	case s.differing:
		return outcome{why: "a record with its id and key has other content, as when the row was changed after it was sent"}
	case partial && s.expired:
		return outcome{why: expired + ", or " + s.whatWasRead()}
	case partial:
		return outcome{why: s.whatWasRead()}
	case s.expired:
		return outcome{why: expired}
	case s.thinned:
		return outcome{why: "its topic does not have it, but may be compacted"}
	}
	return outcome{absent: true, why: "the broker has no record of it"}
}

// whatWasRead describes a search that has left records out.
func (s *search) whatWasRead() string {
	text, all := plural.Sprintf("it is not among the %d {record that was|records that were} read", s.report.Read-s.before), "--all"
	if !s.since.IsZero() {
		text += ", from about " + s.since.UTC().Format(time.RFC3339) + " on"
	}
	if !s.Since.IsZero() || len(s.Topics) > 0 {
		all += " without --since and --topic"
	}
	return text + "; " + all + " reads every one"
}

func (s *search) found() bool { return len(s.event.Records) > 0 && !s.All }

func (s *search) find(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.reader, err = s.DB.NewReader(ctx, broker.Patience{Timeout: s.Timeout, Samples: !s.All}); err != nil {
		return err
	}
	defer s.reader.Close()
	likely, others, err := s.partitions(ctx)
	if err != nil {
		return err
	}
	if s.All {
		return s.scan(ctx, append(likely, others...), s.since)
	}
	if err = s.glance(ctx, likely, true); err == nil && !s.found() {
		err = s.glance(ctx, others, false)
	}
	if err != nil || s.found() {
		return err
	}
	known := s.event.state
	if s.Since.IsZero() && (s.event.row == nil || s.expired || known == delivery.Waiting && s.idTime != 0) {
		return nil
	}
	from := s.since
	if s.Since.IsZero() && !from.IsZero() {
		from = from.Add(-clockSlack)
	}
	if err := s.scan(ctx, likely, from); err != nil || s.found() || known != delivery.Delivered || !s.Since.IsZero() {
		return err
	}
	return s.scan(ctx, append(likely, others...), time.Time{}) // before it is called missing
}

// partitions returns the partitions that may have the event: those that its key chooses, and the others.
func (s *search) partitions(ctx context.Context) (likely, others []broker.Partition, err error) {
	patterns, key, chosen := s.Topics, s.Key, int32(route.AnyPartition)
	if r := s.event.row; r != nil {
		patterns, key, chosen = []string{s.event.Topic}, r.key, r.partition
	}
	if s.ends, err = database.EventEnds(ctx, s.DB.Settings, s.reader, patterns); err != nil || len(s.ends) == 0 {
		return nil, nil, err
	}
	counts := map[string]int{}
	for p := range s.ends {
		counts[p.Topic]++
	}
	if s.starts, err = s.reader.Starts(ctx, slices.Collect(maps.Keys(counts))); err != nil {
		return nil, nil, err
	}
	if s.event.row != nil {
		t, err := s.reader.Describe(ctx, s.event.Topic)
		s.thinned = t.Compacted
		if err != nil {
			return nil, nil, err
		}
	}
	for _, p := range slices.SortedFunc(maps.Keys(s.ends), func(a, b broker.Partition) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Number, b.Number))
	}) {
		if chosen == p.Number || chosen == route.AnyPartition && (key == nil || s.reader.Partition(key, counts[p.Topic]) == p.Number) {
			likely = append(likely, p)
		} else {
			others = append(others, p)
		}
	}
	return likely, others, nil
}

// glance reads a window of each partition. If the event is likely there, it also goes by the times of ids, and then back.
func (s *search) glance(ctx context.Context, partitions []broker.Partition, likely bool) error {
	size := max(leastWindow, min(window, budget/max(1, len(partitions))))
	var unread []broker.Partition
	windows := map[broker.Partition]stretch{}
	for _, p := range partitions {
		seen, err := s.read(ctx, p, s.since, 0, size)
		if err != nil || s.found() {
			return err
		}
		if likely && s.starts[p] > 0 && (s.starts[p] >= s.ends[p] || seen.n > 0 && seen.first.offset <= s.starts[p]) {
			s.expired = true // nothing older is left
		}
		windows[p] = seen
		if !seen.complete {
			unread = append(unread, p)
		}
	}
	for _, p := range unread {
		if likely && s.idTime != 0 && len(unread)*size <= budget {
			if err := s.home(ctx, p, windows[p].last, size); err != nil || s.found() {
				return err
			}
		}
	}
	for _, p := range partitions {
		if likely && s.Since.IsZero() && !s.since.IsZero() {
			if err := s.back(ctx, p, windows[p], max(leastWindow, budget/len(partitions))); err != nil || s.found() {
				return err
			}
		}
	}
	return nil
}

// back reads at most limit records before a window, the nearest first. It ends at those that are older than clockSlack explains.
func (s *search) back(ctx context.Context, p broker.Partition, after stretch, limit int) error {
	at := s.ends[p]
	if after.n > 0 {
		at = after.first.offset
	}
	for step := leastWindow; at > s.starts[p]; step *= 4 {
		n := int(min(int64(step), int64(limit), at-s.starts[p]))
		if n == 0 {
			return nil
		}
		at, limit = at-int64(n), limit-n
		seen, err := s.read(ctx, p, time.Time{}, at, n)
		if err != nil || s.found() || at > s.starts[p] && seen.n > 0 && seen.began.Before(s.since.Add(-clockSlack)) {
			return err
		}
	}
	if after.complete {
		s.whole[p] = true
	}
	return nil
}

// mark is a record's offset, and the time in its id.
type mark struct{ offset, idTime int64 }

// home looks between low and the end of a partition for the place where ids have the event's time. Each look costs a fetch, so it follows the
// line through the last two looks, and halves only where that fails.
func (s *search) home(ctx context.Context, p broker.Partition, low mark, size int) error {
	const guesses, steps = 10, 30
	if low.idTime == 0 || low.idTime > s.idTime {
		return nil
	}
	seen, err := s.read(ctx, p, time.Time{}, s.ends[p]-leastWindow, leastWindow)
	high := seen.first
	a, b := low, high
	for step := 0; step < steps && err == nil && !s.found() && high.idTime >= s.idTime && high.offset > low.offset+1; step++ {
		at, ok := between(a, b, s.idTime)
		if !ok || at < low.offset || at > high.offset {
			at, ok = between(low, high, s.idTime)
		}
		if !ok || step >= guesses {
			at = (low.offset + high.offset) / 2
		}
		at = max(low.offset+1, at-int64(size/2))
		switch seen, err = s.read(ctx, p, time.Time{}, at, size); {
		case seen.first.idTime >= s.idTime && at > low.offset+1:
			high, a, b = seen.first, b, seen.first
		case seen.last.idTime != 0 && seen.last.idTime <= s.idTime:
			low, a, b = seen.last, b, seen.last
		default: // it has read past that time
			return err
		}
	}
	return err
}

// between returns the offset at which the line through two marks has a time.
func between(a, b mark, idTime int64) (offset int64, ok bool) {
	if a.idTime == b.idTime {
		return 0, false
	}
	return a.offset + int64(float64(b.offset-a.offset)*float64(idTime-a.idTime)/float64(b.idTime-a.idTime)), true
}

// scan reads partitions from a time to their ends.
func (s *search) scan(ctx context.Context, partitions []broker.Partition, since time.Time) error {
	for _, p := range partitions {
		s.expired = s.expired || s.All && s.starts[p] > 0
		if _, err := s.read(ctx, p, since, 0, math.MaxInt); err != nil || s.found() {
			return err
		}
	}
	return nil
}

// stretch is what one read has seen.
type stretch struct {
	first, last mark
	began       time.Time // of the first record
	n           int
	complete    bool // it has reached the end of the partition
}

var errEnough = errors.New("enough records are read")

// read reads at most limit records of a partition, none before since or offset. It stops at the event.
func (s *search) read(ctx context.Context, p broker.Partition, since time.Time, offset int64, limit int) (seen stretch, err error) {
	from := broker.Offsets{p: max(0, offset)}
	for other := range s.ends {
		if other.Topic == p.Topic && other != p {
			from[other] = math.MaxInt64
		}
	}
	err = s.reader.Read(ctx, broker.Range{Topics: []string{p.Topic}, Since: since, From: from}, func(k *broker.Stored) error {
		s.report.Read++
		if seen.n++; seen.n == 1 || seen.n == limit {
			seen.last = mark{k.Offset, timeOf(k.ID())}
		}
		if seen.n == 1 {
			seen.first, seen.began = seen.last, k.Time
		}
		if s.visit != nil {
			s.visit(k)
		} else if s.matches(k) && !s.isForeign(ctx, k) {
			s.keep(k)
		}
		if seen.n == limit || s.found() {
			return errEnough
		}
		return nil
	})
	seen.complete = err == nil
	if err != nil && !errors.Is(err, errEnough) {
		return seen, fmt.Errorf("after %d records: %w", s.report.Read, err)
	}
	if seen.complete && (since.IsZero() && offset <= s.starts[p] || seen.n > 0 && seen.first.offset <= s.starts[p]) {
		s.whole[p] = true
	}
	return seen, nil
}

func (s *search) matches(k *broker.Stored) bool {
	m, r := &k.Message, s.event.row
	switch {
	case !s.namer.Ours(m), s.event.state == delivery.Ignored && k.Topic != s.event.Topic:
		return false
	case r == nil:
		return table.SameID(strings.Trim(string(m.ID()), `"`), strings.Trim(s.ID, `"`))
	}
	from := s.namer.Table(m)
	isOfOtherTable := from != delivery.AnyTable && r.table != delivery.AnyTable && from != r.table
	if isOfOtherTable || delivery.Named(m) != r.named {
		return false
	}
	same := r.identity == delivery.Digest{} || s.namer.Identity(m) == r.identity
	if !same && r.updated {
		s.differing = true
	}
	return same
}

func (s *search) keep(k *broker.Stored) {
	e, record := s.event, Record{Topic: k.Topic, Partition: k.Partition, Offset: k.Offset, Time: k.Time.UTC()}
	if at, ok := k.Position(s.DB.Kafka.PositionHeader); ok {
		record.Position = at.String()
	}
	if e.Topic == "" {
		e.Topic = k.Topic
		if k.Key != nil {
			e.Key = new(string(k.Key))
		}
	}
	if e.Type == "" {
		e.Type = s.DB.TypeHeaders().TypeOf(&k.Message)
	}
	e.Records = append(e.Records, record)
}

// keyBudget is how many of the newest records are read for a key, unless Since or All ask for more.
const keyBudget = 100_000

func (s *search) scanKey(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.reader, err = s.DB.NewReader(ctx, broker.Patience{Timeout: s.Timeout, Samples: !s.All}); err != nil {
		return err
	}
	defer s.reader.Close()
	partitions, others, err := s.partitions(ctx)
	if s.All {
		partitions = append(partitions, others...)
	}
	s.visit = func(k *broker.Stored) {
		if k.Key != nil && bytes.Equal(k.Key, s.Key) && s.namer.Ours(&k.Message) {
			s.assign(ctx, k)
		}
	}
	for i := 0; i < len(partitions) && err == nil; i++ {
		p, from := partitions[i], int64(0)
		if !s.All && s.Since.IsZero() {
			from = s.ends[p] - int64(max(leastWindow, keyBudget/len(partitions)))
		}
		if from > s.starts[p] {
			s.note("only the latest records were read", errors.New("--since or --all finds older events whose rows are deleted"))
		}
		_, err = s.read(ctx, p, s.Since, from, math.MaxInt)
	}
	return err
}

// assign adds a record to the event that it is of, or to a new one.
func (s *search) assign(ctx context.Context, k *broker.Stored) {
	of := *s
	for _, of.event = range s.report.Events {
		s.ID = of.event.ID
		if (of.event.Topic == k.Topic || of.event.Topic == "" && !of.event.state.Withheld()) && of.matches(k) {
			of.keep(k)
			return
		}
	}
	of.event = &Event{ID: strings.Trim(string(k.ID()), `"`)}
	if !of.isForeign(ctx, k) {
		of.keep(k)
		s.add(of.event)
	}
}

// isForeign reports whether a record with the id is that of a row in another database. Databases may share a topic, and only a claim check
// names its own. If nothing tells whose the record is, the event's Reason says so.
func (s *search) isForeign(ctx context.Context, k *broker.Stored) bool {
	if _, named := k.Header(event.HeaderDatabase); named || s.event.Table != "" || s.event.Letter != nil {
		return false
	}
	var sharers []string
	for _, o := range s.Databases {
		name := o.Database.Name
		if name == s.DB.Database.Name || !slices.ContainsFunc(o.RouteConfig().Sources, func(from route.Source) bool { return route.Allows(from.Patterns(), k.Topic) }) {
			continue
		}
		other := s.neighbour(ctx, o)
		if slices.ContainsFunc(other.report.Events, func(e *Event) bool { return e.row != nil && newSearch(other, e).matches(k) }) {
			s.foreign = name
			return true
		}
		sharers = append(sharers, name)
	}
	if sharers != nil {
		s.event.Reason = "the record may also be from database " + strings.Join(sharers, " or ") + ": the topic is shared, and no row tells whose it is"
	}
	return false
}
