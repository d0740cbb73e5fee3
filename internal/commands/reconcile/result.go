package reconcile

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/delivery"
)

// Result is the outcome of comparing one database's outbox tables with the broker.
type Result struct {
	Database string    `json:"database"`
	Delivery string    `json:"delivery"`
	Time     time.Time `json:"time"` // when the table snapshot was taken, by this host's clock
	LSN      string    `json:"lsn"`  // the LSN of the table snapshot; transactions that committed before it are compared; 0/0 if the server does not tell a poller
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
	// Since is the time from which rows were compared. It is left out if all rows were.
	Since time.Time `json:"since,omitzero"`
	// RecordsSince is the time from which records were read. It is left out if the topics were read whole.
	RecordsSince time.Time `json:"records_since,omitzero"`
	// Unresolved counts the rows of Topics that are not known to be delivered, and that a repair does not publish. Some
	// may be Different.
	Unresolved int64 `json:"-"`
	// StaysInAlarm is how many unsent rows the audit would still count after a repair that has not published yet.
	StaysInAlarm int64 `json:"-"`

	skipped error
}

// Skipped returns the error that reports the unfit matches, which r does not cover, or nil. r may be nil.
func Skipped(r *Result) error {
	if r == nil {
		return nil
	}
	return r.skipped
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

// TopicResult is the reconciliation result for one topic that outbox rows are routed to.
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

// Counts holds the totals of a reconciliation. Each field counts outbox rows, unless its comment says records.
type Counts struct {
	Rows    int64 `json:"rows"`    // all outbox rows that were read
	Records int64 `json:"records"` // records that have an event id header

	Missing    int64 `json:"missing"`
	Duplicated int64 `json:"duplicated"` // records that duplicate an earlier record of the same row
	Different  int64 `json:"different"`  // records whose content differs from their outbox row
	OutOfOrder int64 `json:"out_of_order"`

	// Unknown counts outbox rows whose record was not found, and that are not recorded as delivered. OrderUnknown
	// counts events that are in the broker, but whose order cannot be checked.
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

	Pruned   int64 `json:"pruned"`   // records whose row was deleted, is newer than the table snapshot, is not among the compared rows, or is another producer's
	Replayed int64 `json:"replayed"` // records written by `walferry replay`
	Foreign  int64 `json:"foreign"`  // records without an event id header, which other producers wrote
	Repaired int64 `json:"repaired"` // missing rows that --repair published

	BeforeHeader int64 `json:"before_header"` // records that only lack a header which was added later
	Updated      int64 `json:"updated"`       // rows that were updated after they were sent; their records do not count as different
}

// count counts a mismatch.
func (c *Counts) count(kind Kind) {
	switch kind {
	case Missing:
		c.Missing++
	case Duplicated:
		c.Duplicated++
	case Different:
		c.Different++
	case OutOfOrder:
		c.OutOfOrder++
	case Updated:
		c.Updated++
	}
}

// without counts a row that has no record, and is not missing.
func (c *Counts) without(s delivery.State) {
	switch s {
	case delivery.Delivered:
		c.Recorded++
	case delivery.Superseded:
		c.Superseded++
	case delivery.DeadLetter:
		c.DeadLetters++
	case delivery.Parked:
		c.Parked++
	case delivery.Discarded:
		c.Discarded++
	case delivery.NeverSent:
		c.Blocked++
	case delivery.LeftOut:
		c.LeftOut++
	case delivery.HeldBack:
		c.HeldBack++
	case delivery.Ignored:
		c.Ignored++
	default: // delivery.Unknown and delivery.Waiting
		c.Unknown++
	}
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
	sum := reflect.ValueOf(c).Elem()
	more := reflect.ValueOf(other).Elem()
	for i := range sum.NumField() {
		sum.Field(i).SetInt(sum.Field(i).Int() + more.Field(i).Int())
	}
}

// defects returns the number of unrepaired mismatches between outbox rows and the broker. Duplicates count only if
// exactlyOnce is true.
func (c *Counts) defects(exactlyOnce bool) int64 {
	n := c.Missing - c.Repaired + c.Different + c.OutOfOrder
	if exactlyOnce {
		n += c.Duplicated
	}
	return n
}

func (w *run) result() *Result {
	r := &Result{
		Database:   w.o.DB.Database.Name,
		Delivery:   "at_least_once",
		Time:       w.frame.taken.UTC().Truncate(time.Second),
		LSN:        w.frame.lsn.String(),
		Total:      w.comparison.total(),
		Topics:     []TopicResult{},
		Tables:     w.tables,
		Hints:      w.hints,
		Differs:    w.comparison.differing,
		Unresolved: w.account.unresolved,

		StaysInAlarm: w.comparison.findings.StaysInAlarm(w.totals.PeriodStates),

		Since:        w.o.Since.UTC(),
		RecordsSince: w.since.records.UTC(),
	}
	if w.o.DB.ExactlyOnce {
		r.Delivery = "exactly_once"
	}
	for _, t := range w.comparison.topics {
		r.Topics = append(r.Topics, TopicResult{
			Topic:      t.name,
			Partitions: len(t.partitions),
			Compacted:  t.compacted,
			Counts:     t.counts,
		})
	}
	r.Total.add(&w.account.withoutTopic)
	slices.SortFunc(r.Topics, func(a, b TopicResult) int { return cmp.Compare(a.Topic, b.Topic) })
	r.Verdict = r.Total.verdict(w.o.DB.ExactlyOnce)
	r.skipped = w.frame.Tables.Skipped()
	if r.skipped != nil && r.Verdict == Agree {
		r.Verdict = Unknown
	}
	r.Agree = r.Verdict == Agree
	r.Hints = append(r.Hints, w.advice(&r.Total)...)
	return r
}
