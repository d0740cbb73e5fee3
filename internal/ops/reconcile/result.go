package reconcile

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"
)

// Result is the outcome of comparing one database's outbox tables with Kafka.
type Result struct {
	Database string    `json:"database"`
	Delivery string    `json:"delivery"`
	Time     time.Time `json:"time"` // when the table snapshot was taken, by this host's clock
	LSN      string    `json:"lsn"`  // the LSN of the table snapshot; transactions that committed before it are compared
	// Agree is true if no unrepaired mismatch remains between the outbox tables and Kafka. With at-least-once delivery, duplicates do not count.
	Agree   bool          `json:"agree"`
	Seconds float64       `json:"seconds"` // how long the reconciliation took
	Total   Counts        `json:"total"`
	Topics  []TopicResult `json:"topics"`
	Tables  []TableResult `json:"tables"`
	Hints   []string      `json:"hints,omitempty"` // advice for the user: what the mismatches mean, and what to do
}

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

	// Unknown counts outbox rows whose Kafka record was not found, but may have expired or been compacted. OrderUnknown counts events
	// that are in Kafka, but whose order cannot be checked.
	Unknown      int64 `json:"unknown"`
	OrderUnknown int64 `json:"order_unknown"`
	// Unpublishable counts outbox rows that are not valid events, or that were dead-lettered.
	Unpublishable int64 `json:"unpublishable"`

	Pruned   int64 `json:"pruned"`   // Kafka records whose row was deleted, is newer than the table snapshot, or is not from the compared tables
	Replayed int64 `json:"replayed"` // Kafka records written by `walferry replay`
	Foreign  int64 `json:"foreign"`  // Kafka records without an event id header, which other producers wrote
	Repaired int64 `json:"repaired"` // missing rows that --repair published
}

// of returns a pointer to the counter for the given kind of mismatch.
func (c *Counts) of(kind Kind) *int64 {
	return [...]*int64{Missing: &c.Missing, Duplicated: &c.Duplicated, Different: &c.Different, OutOfOrder: &c.OutOfOrder}[kind]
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
		Total: w.comparison.total(), Topics: []TopicResult{}, Tables: w.rows, Hints: w.hints,
	}
	if w.o.ExactlyOnce {
		r.Delivery = "exactly_once"
	}
	for _, t := range w.comparison.topics {
		r.Topics = append(r.Topics, TopicResult{t.name, len(t.partitions), t.compacted, t.counts})
	}
	r.Total.add(&w.outside)
	slices.SortFunc(r.Topics, func(a, b TopicResult) int { return cmp.Compare(a.Topic, b.Topic) })
	r.Agree = r.Total.defects(w.o.ExactlyOnce) == 0
	r.Hints = append(r.Hints, w.advice(&r.Total)...)
	r.Seconds = time.Since(w.began).Seconds()
	return r
}

// advice returns hints that tell the user what the mismatches counted in c mean, and what to do about them.
func (w *run) advice(c *Counts) (hints []string) {
	say := func(n int64, format string, args ...any) {
		if n > 0 {
			hints = append(hints, fmt.Sprintf(format, args...))
		}
	}
	if c.Missing > 0 && len(w.history) > 0 && w.comparison.newestMissing < w.history[0].xmin {
		say(1, "all missing rows are older than the index of checkpoints. They may be older than the slot: `walferry init` publishes such rows only with --backfill")
	}
	say(c.Missing-c.Repaired, "`walferry reconcile --repair` publishes the missing events, after the existing records and with the header walferry-source: table")
	say(c.Different, "a record differs if its row was updated, if another event has the same id, or if the configuration was changed since: --report lists them")
	say(c.OutOfOrder, "events of one key are out of order, as after a record that the brokers rejected. Consumers have read them in that order, and --repair does not change it")
	if !w.o.ExactlyOnce {
		say(c.Duplicated, "delivery at_least_once allows duplicates: consumers must skip an id that they have handled")
	}
	say(c.Unknown, "%d rows have no record, but it may have expired: they do not count as missing, and --repair does not publish them", c.Unknown)
	say(c.OrderUnknown, "the order of %d records cannot be checked: they have no position, or earlier copies may have expired", c.OrderUnknown)
	return hints
}
