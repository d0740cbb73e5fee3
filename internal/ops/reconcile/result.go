package reconcile

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/lib/plural"
)

// Result is the outcome of comparing one database's outbox tables with Kafka.
type Result struct {
	Database string    `json:"database"`
	Delivery string    `json:"delivery"`
	Time     time.Time `json:"time"` // when the table snapshot was taken, by this host's clock
	LSN      string    `json:"lsn"`  // the LSN of the table snapshot; transactions that committed before it are compared
	Verdict  Verdict   `json:"verdict"`
	// Agree is true if Verdict is Agree.
	Agree   bool          `json:"agree"`
	Seconds float64       `json:"seconds"` // how long the reconciliation took
	Total   Counts        `json:"total"`
	Topics  []TopicResult `json:"topics"`
	Tables  []TableResult `json:"tables"`
	Hints   []string      `json:"hints,omitempty"` // advice for the user: what the mismatches mean, and what to do
	// Differs counts the different records by the part that differs.
	Differs map[string]int64 `json:"differs,omitempty"`
	// Unresolved counts the rows of Topics that are not known to be delivered, and that a repair does not publish. Some may be Different.
	Unresolved int64 `json:"-"`
}

// Verdict sums up a Result.
type Verdict string

// The verdicts. The first that applies is given.
const (
	Differ      Verdict = "differ"      // a mismatch remains; with at-least-once delivery, duplicates do not count
	Undelivered Verdict = "undelivered" // rows are open dead letters, or cannot be published
	Unknown     Verdict = "unknown"     // nothing proves that some rows were delivered
	Agree       Verdict = "agree"       // every row is delivered, superseded, discarded or ignored
)

// TopicResult is the reconciliation result for one Kafka topic that outbox rows are routed to.
type TopicResult struct {
	Topic      string `json:"topic"`
	Partitions int    `json:"partitions"` // 0 if the topic does not exist
	Compacted  bool   `json:"compacted"`
	Counts
}

// TableResult says how many rows were read from an outbox table, and in what order.
type TableResult struct {
	Table string `json:"table"`
	Order string `json:"order"` // how the table's rows were ordered, and how reliable that order is
	Rows  int64  `json:"rows"`
}

// Counts holds the totals of a reconciliation. Each field counts outbox rows, unless its comment says Kafka records.
type Counts struct {
	Rows    int64 `json:"rows"`    // all outbox rows that were read
	Records int64 `json:"records"` // Kafka records that have an event id header

	Missing    int64 `json:"missing"`
	Duplicated int64 `json:"duplicated"` // Kafka records that duplicate an earlier record of the same row
	Different  int64 `json:"different"`  // Kafka records whose content differs from their outbox row
	OutOfOrder int64 `json:"out_of_order"`

	// Unknown counts outbox rows whose Kafka record was not found, and that are not recorded as delivered. OrderUnknown counts events
	// that are in Kafka, but whose order cannot be checked.
	Unknown      int64 `json:"unknown"`
	OrderUnknown int64 `json:"order_unknown"`
	Late         int64 `json:"late"`       // first delivered after a later event of their key, because a command has sent one of the two
	Recorded     int64 `json:"recorded"`   // not compared, for example because their record has expired, but recorded as delivered
	Superseded   int64 `json:"superseded"` // a compacted topic has, or had, a later event of their key
	LeftOut      int64 `json:"left_out"`   // by the condition of a backfill
	HeldBack     int64 `json:"held_back"`  // by progress.where
	Ignored      int64 `json:"ignored"`    // by ignore.topics

	// Unpublishable is the sum of the next four.
	Unpublishable int64 `json:"unpublishable"`
	DeadLetters   int64 `json:"dead_letters"` // open, with a fault of their own
	Parked        int64 `json:"parked"`
	Discarded     int64 `json:"discarded"`
	Blocked       int64 `json:"blocked"` // not valid events, and neither delivered nor dead letters

	Pruned   int64 `json:"pruned"`   // Kafka records whose row was deleted, is newer than the table snapshot, or is not from the compared tables
	Replayed int64 `json:"replayed"` // Kafka records written by `walferry replay`
	Foreign  int64 `json:"foreign"`  // Kafka records without an event id header, which other producers wrote
	Repaired int64 `json:"repaired"` // missing rows that --repair published

	BeforeHeader int64 `json:"before_header"` // records that only lack a header which was added later
	Updated      int64 `json:"updated"`       // rows that were updated after they were sent; their records do not count as different
}

// of returns a pointer to the counter for the given kind of mismatch.
func (c *Counts) of(kind Kind) *int64 {
	return [...]*int64{Missing: &c.Missing, Duplicated: &c.Duplicated, Different: &c.Different, OutOfOrder: &c.OutOfOrder, Updated: &c.Updated}[kind]
}

// without counts a row that has no record, and is not missing.
func (c *Counts) without(s delivery.State) {
	*[...]*int64{
		delivery.Unknown: &c.Unknown, delivery.Waiting: &c.Unknown, delivery.Delivered: &c.Recorded, delivery.Superseded: &c.Superseded,
		delivery.DeadLetter: &c.DeadLetters, delivery.Parked: &c.Parked, delivery.Discarded: &c.Discarded, delivery.NeverSent: &c.Blocked,
		delivery.LeftOut: &c.LeftOut, delivery.HeldBack: &c.HeldBack, delivery.Ignored: &c.Ignored,
	}[s]++
	c.Unpublishable = c.Undelivered() + c.Discarded
}

// Undelivered returns the number of rows that wait for a person.
func (c *Counts) Undelivered() int64 { return c.DeadLetters + c.Parked + c.Blocked }

func (c *Counts) verdict(exactlyOnce bool) Verdict {
	switch {
	case c.defects(exactlyOnce) > 0:
		return Differ
	case c.Undelivered() > 0:
		return Undelivered
	case c.Unknown > 0:
		return Unknown
	}
	return Agree
}

// add adds other to c.
func (c *Counts) add(other *Counts) {
	sum, more := reflect.ValueOf(c).Elem(), reflect.ValueOf(other).Elem()
	for i := range sum.NumField() {
		sum.Field(i).SetInt(sum.Field(i).Int() + more.Field(i).Int())
	}
}

// defects returns the number of unrepaired mismatches between outbox rows and Kafka. Duplicates count only if exactlyOnce is true.
func (c *Counts) defects(exactlyOnce bool) int64 {
	n := c.Missing - c.Repaired + c.Different + c.OutOfOrder
	if exactlyOnce {
		n += c.Duplicated
	}
	return n
}

func (w *run) result() *Result {
	r := &Result{
		Database: w.o.Database.Name, Delivery: "at_least_once", Time: w.taken.UTC().Truncate(time.Second), LSN: w.lsn.String(),
		Total: w.comparison.total(), Topics: []TopicResult{}, Tables: w.rows, Hints: w.hints, Differs: w.comparison.differing,
		Unresolved: w.unresolved,
	}
	if w.o.ExactlyOnce {
		r.Delivery = "exactly_once"
	}
	for _, t := range w.comparison.topics {
		r.Topics = append(r.Topics, TopicResult{t.name, len(t.partitions), t.compacted, t.counts})
	}
	r.Total.add(&w.outside)
	slices.SortFunc(r.Topics, func(a, b TopicResult) int { return cmp.Compare(a.Topic, b.Topic) })
	r.Verdict = r.Total.verdict(w.o.ExactlyOnce)
	r.Agree = r.Verdict == Agree
	r.Hints = append(r.Hints, w.advice(&r.Total)...)
	r.Seconds = time.Since(w.began).Seconds()
	return r
}

// advice returns hints that tell the user what the mismatches counted in c mean, and what to do about them.
func (w *run) advice(c *Counts) (hints []string) {
	say := func(n int64, format string, args ...any) {
		if n > 0 {
			hints = append(hints, plural.Sprintf(format, args...))
		}
	}
	if c.Missing > 0 && len(w.history) > 0 && w.comparison.newestMissing < w.history[0].xmin {
		say(1, "all missing rows are older than the index of checkpoints. They may be older than the slot: `walferry init` publishes such rows only with --backfill")
	}
	say(c.Missing-c.Repaired, "`walferry repair` publishes the missing events, after the existing records and with the header walferry-source: table")
	for _, part := range slices.Sorted(maps.Keys(w.comparison.differing)) {
		say(1, "%d {record differs from its row|records differ from their rows} in: %s", w.comparison.differing[part], part)
	}
	say(c.Different, "a record differs if its row was updated, if another event has the same id, or if the configuration was changed since: --report lists them")
	say(c.Updated, "warning: %d {row was|rows were} updated after {it was|they were} sent, so consumers have the former content: --report lists {it|them}", c.Updated)
	say(c.OutOfOrder, "events of one key are out of order, as after a record that the brokers rejected. Consumers have read them in that order, and a repair does not change it")
	if !w.o.ExactlyOnce {
		say(c.Duplicated, "delivery at_least_once allows duplicates: consumers must skip an id that they have handled")
	}
	say(c.Unknown, "%d {row has|rows have} no record, but it may have expired: {it does|they do} not count as missing, "+
		"and --repair does not publish {it|them}. If consumers have {it|them}: `walferry settle --assume-delivered`. "+
		"If not: `walferry repair`", c.Unknown)
	say(c.Repaired, "%d {row is|rows are} published now: %s", c.Repaired, publish.Late)
	say(c.Late, "%d event{|s} first arrived after a later one of {its|their} key, through a repair, recovery, retry or replay", c.Late)
	say(c.DeadLetters+c.Parked, "%d {row is an open dead letter|rows are open dead letters}, and %d more {is|are} parked: "+
		"`walferry dlq list`, then `walferry dlq retry`", c.DeadLetters, c.Parked)
	if others := w.book.Open - c.DeadLetters - c.Parked; others > 0 {
		say(1, "%d open dead {letter has|letters have} no row that waits for {it|them}: `walferry dlq list`", others)
	}
	say(c.Blocked, "%d row{|s} cannot be published, and {is not a dead letter|are no dead letters}: correct the configuration, or delete {it|them}. "+
		"With on_poison: dead_letter, `walferry repair` moves {it|them}", c.Blocked)
	say(c.Discarded, "%d {row was|rows were} discarded as {a dead letter|dead letters}", c.Discarded)
	if w.polled {
		say(c.LeftOut, "%d {row was|rows were} left alone by polling, because an earlier relay had marked {it|them}, "+
			"or the status is not a pending one. A repair does not publish {it|them}", c.LeftOut)
	} else {
		say(c.LeftOut, "%d {row was|rows were} left out by `walferry init`, and a repair does not publish {it|them}", c.LeftOut)
	}
	say(c.HeldBack, "%d {row is|rows are} held back by progress.where, and a repair does not publish {it|them}", c.HeldBack)
	say(c.Ignored, "%d {row is ignored, because its topic matches|rows are ignored, because their topics match} ignore.topics", c.Ignored)
	if withoutRecord := c.Missing - c.Repaired + c.Recorded; withoutRecord > 0 {
		say(w.formerlyIgnored, "%d row{|s} may have no record because ignore.topics had {its topic|their topics} earlier: %s", w.formerlyIgnored, delivery.SendIgnored)
	}
	say(c.Superseded, "%d {row is|rows are} superseded: the topic is compacted, and a later event of {its|their} key was delivered", c.Superseded)
	say(c.Recorded, "%d {row has|rows have} no record to compare, but walferry has recorded {its|their} delivery", c.Recorded)
	say(c.BeforeHeader, "%d {record is|records are} older than the first use of %s, which is not a defect",
		c.BeforeHeader, strings.Join(w.comparison.partNames(w.comparison.added), ", "))
	say(c.OrderUnknown, "the order of %d record{|s} cannot be checked: {it has|they have} no position, or earlier copies may have expired", c.OrderUnknown)
	return hints
}
