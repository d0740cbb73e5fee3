//go:build patroni

package patroni

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/ledger"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Each event also has a row in orders, which shows what the database has kept when the outbox is pruned.
const (
	createOrders = "CREATE TABLE orders (event json, written timestamptz DEFAULT clock_timestamp())"
	insertOrder  = "WITH added AS (" + site.InsertOutbox + " RETURNING payload) INSERT INTO orders SELECT payload::json FROM added"
)

func (s *stack) keptEvents() []site.Event { return rowsOf(s.Site, "orders") }

// rowsOf returns what a Load has written into the column event of a table.
func rowsOf(at *site.Site, table string) (events []site.Event) {
	at.Check(json.Unmarshal([]byte(at.Query("SELECT coalesce(json_agg(event), '[]') FROM "+table)), &events))
	return events
}

func (s *stack) deliveredEvents() []site.Event {
	payloads := s.Payloads()
	events := make([]site.Event, len(payloads))
	for i, payload := range payloads {
		s.Check(json.Unmarshal(payload, &events[i]))
	}
	return events
}

func (s *stack) awaitCommit() {
	s.T.Helper()
	s.awaitTrue(s.Site, "max(written) > $1::timestamptz FROM orders", s.Query("SELECT now()"))
}

// awaitDelivery waits for a new commit, and until Kafka has all rows up to it, in the order of each key.
func (s *stack) awaitDelivery() {
	s.T.Helper()
	s.awaitCommit()
	var kept ledger.Ledger[site.Event]
	kept.Settle(ledger.Committed, s.keptEvents()...)
	s.awaitTrue(s.Site, "active AND confirmed_flush_lsn >= $2::pg_lsn FROM pg_replication_slots WHERE slot_name = $1", s.Name, s.Query("SELECT pg_current_wal_lsn()"))
	s.await("the rows that the database has kept", func() error {
		proof := kept.Check(s.deliveredEvents())
		if len(proof.OutOfOrder) > 0 {
			s.T.Fatalf("out of order: %v", proof.OutOfOrder)
		}
		if len(proof.Lost) > 0 {
			return fmt.Errorf("%d are missing, such as %v", len(proof.Lost), proof.Lost[0])
		}
		return nil
	})
}

// undoneCommits returns the events whose commit was confirmed, but which the database lacks.
func (s *stack) undoneCommits() []site.Event { return undoneRows(s.load, s.Site, "orders") }

// undoneRows returns the rows of a load whose commit was confirmed, but which its table lacks.
func undoneRows(load *site.Load, at *site.Site, table string) []site.Event {
	var confirmed ledger.Ledger[site.Event]
	confirmed.Settle(ledger.Committed, load.Check(nil).Lost...) // before the table is read, because the writers go on
	return confirmed.Check(rowsOf(at, table)).Lost
}

// prove stops the writers, and compares their commits with the database and with Kafka.
func (s *stack) prove() {
	s.T.Helper()
	s.load.Stop()
	if undone := s.undoneCommits(); len(undone) > 0 {
		s.T.Fatalf("the database has lost %d committed events", len(undone))
	}
	s.load.Settle(ledger.Committed, s.keptEvents()...)
	s.load.Prove(s.Payloads)
}

// measurePauses returns a function that logs the longest times since now without a commit, and without an event for a consumer.
func (s *stack) measurePauses() (report func()) {
	began := time.Now()
	consumer, err := kgo.NewClient(kgo.SeedBrokers(s.Broker.Address()), kgo.ConsumeTopics(s.Topic()), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
	s.Check(err)
	ctx, stop := context.WithCancel(s.T.Context())
	var longest time.Duration
	var consuming sync.WaitGroup
	consuming.Go(func() {
		defer consumer.Close()
		for last := began; ctx.Err() == nil; {
			fetches := consumer.PollFetches(ctx)
			longest = max(longest, time.Since(last))
			if fetches.NumRecords() > 0 {
				last = time.Now()
			}
		}
	})
	return func() {
		stop()
		consuming.Wait()
		commits := s.Query(`SELECT round(extract(epoch FROM max(pause)), 1)
			FROM (SELECT written, written - lag(written) OVER (ORDER BY written) AS pause FROM orders) o WHERE written > $1`, began)
		s.T.Logf("longest pause: %s s of commits, %.1f s of events", commits, longest.Seconds())
	}
}
