package move

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/testkit/ledger"
	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	day  = 24 * time.Hour
	year = 365 * day

	tooLarge = 600_000 // as a padding, for the keys deadLetters
)

// row is a row of the outbox. Its id and its walferry_order both have its time, which is also its place among the events of its key.
type row struct {
	key     string
	at      time.Time
	kind    string // the aggregatetype, and so the end of the topic
	padding int    // more bytes of payload
}

// aged returns a row that was written so long ago.
func aged(key string, age time.Duration) row {
	return row{key: key, at: time.Now().Add(-age), kind: "order"}
}

// spread returns rows at even distances, from the age oldest up to the age newest. They take turns with the keys prefix0 to prefix4.
func spread(prefix string, count int, oldest, newest time.Duration) []row {
	rows := make([]row, count)
	step := (oldest - newest) / time.Duration(count)
	for i := range rows {
		rows[i] = aged(fmt.Sprint(prefix, i%5), oldest-time.Duration(i)*step)
		rows[i].at = rows[i].at.Add(time.Duration(i) * time.Microsecond) // the clock may stand still
	}
	return rows
}

// beside returns a row of another key that was written at the same time, and so belongs to the same period.
func (r row) beside(key string) row { return row{key: key, at: r.at, kind: r.kind} }

func (r row) event() site.Event { return site.Event{Key: r.key, Seq: r.at.UnixMicro()} }

// id returns a UUIDv7.
func (r row) id() string { return r.idEnding(0) }

func (r row) idEnding(last int) string {
	milliseconds := r.at.UnixMilli()
	microseconds := r.at.UnixMicro() % 1000
	return fmt.Sprintf("%08x-%04x-7%03x-8000-%08x%04x", milliseconds>>16, milliseconds&0xffff, microseconds, crc32.ChecksumIEEE([]byte(r.key)), last)
}

// insertSQL returns the statement that inserts rows into a table with the columns of the outbox.
func insertSQL(table string, rows ...row) string {
	values := make([]string, len(rows))
	for i, r := range rows {
		payload := fmt.Sprintf(`{"key": %q, "seq": %d, "padding": %q}`, r.key, r.event().Seq, strings.Repeat("x", r.padding))
		at := r.at.Truncate(time.Microsecond).Format(time.RFC3339Nano)
		values[i] = fmt.Sprintf("('%s', '%s', '%s', 'placed', '%s', '%s')", r.id(), r.kind, r.key, payload, at)
	}
	return "INSERT INTO " + table + " (id, aggregatetype, aggregateid, type, payload, walferry_order) VALUES " + strings.Join(values, ", ")
}

func (s *shop) eventOf(m site.Message) (e site.Event) {
	s.T.Helper()
	s.Check(json.Unmarshal([]byte(m.Value), &e))
	return e
}

// owe enters rows into the ledger as events that consumers must get.
func (s *shop) owe(rows ...row) {
	for _, r := range rows {
		s.written.Settle(ledger.Committed, r.event())
	}
}

// forbid enters rows into the ledger as events that consumers must not get. So is any row that the ledger does not have.
func (s *shop) forbid(rows ...row) {
	for _, r := range rows {
		s.written.Settle(ledger.RolledBack, r.event())
	}
}

// write inserts rows in one transaction. Consumers must get them.
func (s *shop) write(rows ...row) {
	s.T.Helper()
	s.writeTo("outbox", rows...)
}

func (s *shop) writeTo(table string, rows ...row) {
	s.T.Helper()
	s.Exec(insertSQL(table, rows...))
	s.owe(rows...)
}

// send writes rows, and waits until the bridge has passed them.
func (s *shop) send(rows ...row) {
	s.T.Helper()
	s.write(rows...)
	s.CaughtUp()
}

// sendYear sends 2,000 rows of the keys old0 to old4, which are between a year and two days old.
func (s *shop) sendYear() []row {
	s.T.Helper()
	rows := spread("old", 2000, year, 2*day)
	s.send(rows...)
	return rows
}

// attach adds a row in a partition of its own, so that no slot sends it. Consumers must get it.
func (s *shop) attach(r row) {
	s.T.Helper()
	s.attached++
	partition := fmt.Sprint("attached", s.attached)

	s.Exec("CREATE TABLE " + partition + " (LIKE outbox INCLUDING ALL)")
	s.writeTo(partition, r)
	s.Exec(fmt.Sprintf("ALTER TABLE outbox ATTACH PARTITION %s FOR VALUES FROM ('%s') TO ('%s')", partition, r.id(), r.idEnding(1)))
}

// sendLetter writes a row that becomes an open dead letter.
func (s *shop) sendLetter(r row) {
	s.T.Helper()
	r.padding = tooLarge
	s.send(r)
	s.forbid(r)
	s.AwaitDo(0, "dlq list", r.id())
}

// sendDiscarded writes a row that becomes a dead letter, and discards that.
func (s *shop) sendDiscarded(r row) {
	s.T.Helper()
	s.sendLetter(r)
	s.Do(0, "dlq discard "+r.id())
}

// has reports whether the outbox has a row.
func (s *shop) has(r row) bool {
	s.T.Helper()
	return s.count("id = '"+r.id()+"'") == 1
}

// keepWriting starts a service that writes a hundred rows a second with the keys prefix0 to prefix4, and waits for its first row.
func (s *shop) keepWriting(prefix string) (stop func()) {
	s.T.Helper()
	conn := s.Connect()
	running, cancel := context.WithCancel(s.T.Context())
	before := s.written.Len()

	var writer sync.WaitGroup
	writer.Go(func() {
		ticker := time.NewTicker(10 * time.Millisecond)
		defer ticker.Stop()
		for n := 0; running.Err() == nil; n++ {
			r := aged(fmt.Sprint(prefix, n%5), 0)
			if _, err := conn.Exec(context.WithoutCancel(running), insertSQL("outbox", r)); err != nil {
				s.T.Errorf("a service cannot write: %v", err)
				return
			}
			s.owe(r)
			<-ticker.C
		}
	})
	stop = func() {
		cancel()
		writer.Wait()
	}
	s.T.Cleanup(stop)

	s.awaitWritten(before + 1)
	return stop
}

// awaitWritten waits until the ledger has so many rows.
func (s *shop) awaitWritten(rows int) {
	s.T.Helper()
	site.Await(s.T, "the writers", func() error {
		if got := s.written.Len(); got < rows {
			return fmt.Errorf("got %d rows, want %d", got, rows)
		}
		return nil
	})
}

// outcome compares all deliveries so far with the written rows. The bridge must have caught up.
func (s *shop) outcome() ledger.Proof[site.Event] {
	s.T.Helper()
	return s.written.Check(s.deliveries())
}

// expectDelivered requires that consumers have each event that they must get and no other, and that the first deliveries of each key
// are in order. It returns the repeats.
func (s *shop) expectDelivered() (repeats []site.Event) {
	s.T.Helper()
	proof := s.outcome()
	s.expectNone("lost", proof.Lost)
	s.expectNone("reordered", proof.OutOfOrder)
	s.expectNone("forbidden", proof.Phantoms)
	return proof.Duplicated
}

// expectOnce is expectDelivered without any repeat.
func (s *shop) expectOnce() {
	s.T.Helper()
	s.expectNone("repeated", s.expectDelivered())
}

func (s *shop) expectNone(what string, events []site.Event) {
	s.T.Helper()
	if len(events) == 0 {
		return
	}

	var first []string
	for _, e := range events[:min(len(events), 5)] {
		first = append(first, fmt.Sprintf("%s of %s ago", e.Key, ageOf(e).Round(time.Second)))
	}
	s.T.Errorf("got %d %s events, such as %s", len(events), what, strings.Join(first, ", "))
}

func ageOf(e site.Event) time.Duration { return time.Since(time.UnixMicro(e.Seq)) }

// olderThan returns the events whose rows are older than age.
func olderThan(age time.Duration, events []site.Event) []site.Event {
	return slices.DeleteFunc(slices.Clone(events), func(e site.Event) bool { return ageOf(e) <= age })
}
