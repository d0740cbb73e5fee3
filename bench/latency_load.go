package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// latencyWriters is how many connections share the load.
const latencyWriters = 16

// ordersTable has the business row of each transaction.
const ordersTable = "CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer text NOT NULL, total bigint NOT NULL)"

// latencyLoad is an open loop: event n is due at a time that is set beforehand, however long those before it
// take. The writers share one queue, as those of a connection pool do.
type latencyLoad struct {
	block latencyBlock
	table string // of the outbox rows
	ownID bool   // the table chooses the ids itself
	bare  bool   // a transaction is only the INSERT of its event
	conns []*pgx.Conn
	// publish, if not nil, is called by any writer after its commit.
	publish func(latencyEvent)

	due   []time.Duration // after the start, by event
	start time.Time       // when event 0 is due
	next  atomic.Int64    // the next event to be taken from the queue
	sent  []time.Time     // of COMMIT, by event; each is written by the writer that has it
	late  atomic.Int64    // ns: the most that a writer began behind the schedule
}

// latencyEvent is an event as an application has it.
type latencyEvent struct{ id, key, payload string }

// newLatencyEvent makes event n. The key is its number, so that its record can be told.
func newLatencyEvent(n int) latencyEvent {
	b := make([]byte, 16)
	_, _ = rand.Read(b) // never fails
	key := strconv.Itoa(n)
	return latencyEvent{
		id:      fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:]),
		key:     key,
		payload: `{"order": ` + key + `, "note": "` + strings.Repeat("two of the blue ones, ", 10) + `"}`,
	}
}

// newLatencyLoad connects the writers. The caller must close it.
func newLatencyLoad(ctx context.Context, dsn string, b latencyBlock) (*latencyLoad, error) {
	l := &latencyLoad{block: b, table: "outbox", due: b.schedule(), sent: make([]time.Time, b.total())}
	if b.contestant == direct {
		l.table = "outbox_unpublished"
	}
	for range latencyWriters {
		conn, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("connect a writer: %w", err), l.close(ctx))
		}
		l.conns = append(l.conns, conn)
	}
	return l, nil
}

func (l *latencyLoad) close(ctx context.Context) error {
	var err error
	for _, conn := range l.conns {
		err = errors.Join(err, conn.Close(context.WithoutCancel(ctx)))
	}
	return err
}

// probe commits event 0 alone: when it has arrived all are at work.
func (l *latencyLoad) probe(ctx context.Context) error {
	l.next.Store(1)
	return l.commit(ctx, l.conns[0], 0)
}

// run commits the events behind the probe when they are due, and returns when all are committed.
func (l *latencyLoad) run(ctx context.Context) error {
	l.start = time.Now()
	writers, ctx := errgroup.WithContext(ctx)
	for _, conn := range l.conns {
		writers.Go(func() error { return l.write(ctx, conn) })
	}
	return writers.Wait()
}

func (l *latencyLoad) write(ctx context.Context, conn *pgx.Conn) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		n := int(l.next.Add(1)) - 1
		if n >= l.block.total() {
			return nil
		}
		due := l.start.Add(l.due[n])
		timer.Reset(time.Until(due))
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-timer.C:
		}
		raise(&l.late, time.Since(due).Nanoseconds())
		if err := l.commit(ctx, conn, n); err != nil {
			return fmt.Errorf("write event %d: %w", n, err)
		}
	}
}

// schedule returns when each event is due, from the start. The events come at random times, like those of independent users. The times are the
// same for all contestants of a round.
func (b latencyBlock) schedule() []time.Duration {
	random := mathrand.New(mathrand.NewPCG(uint64(b.rate), uint64(b.round)))
	due := make([]time.Duration, b.total())
	for n := 1; n < len(due); n++ {
		due[n] = time.Duration(random.Float64() * float64(len(due)) / float64(b.rate) * float64(time.Second))
	}
	slices.Sort(due)
	return due
}

// raise makes the maximum at least v.
func raise(maximum *atomic.Int64, v int64) {
	for old := maximum.Load(); v > old; old = maximum.Load() {
		if maximum.CompareAndSwap(old, v) {
			return
		}
	}
}

// commit runs the transaction of event n. Unless it is bare, it takes two round trips.
func (l *latencyLoad) commit(ctx context.Context, conn *pgx.Conn, n int) error {
	event := newLatencyEvent(n)
	insert, args := l.insert(event)
	if l.bare {
		l.sent[n] = time.Now()
		_, err := conn.Exec(ctx, insert, args...)
		return err
	}
	batch := &pgx.Batch{}
	batch.Queue("BEGIN")
	batch.Queue("INSERT INTO orders (customer, total) VALUES ($1, $2)", "ada", n)
	batch.Queue(insert, args...)
	if err := conn.SendBatch(ctx, batch).Close(); err != nil {
		return err
	}
	l.sent[n] = time.Now()
	if _, err := conn.Exec(ctx, "COMMIT"); err != nil {
		return err
	}
	if l.publish != nil {
		l.publish(event)
	}
	return nil
}

// insert returns the statement that writes the outbox row of an event.
func (l *latencyLoad) insert(event latencyEvent) (sql string, args []any) {
	args = []any{l.block.name(), event.key, event.payload}
	if l.ownID {
		return "INSERT INTO " + l.table + " (aggregatetype, aggregateid, type, payload) VALUES ($1, $2, 'OrderPlaced', $3)", args
	}
	return "INSERT INTO " + l.table + " (aggregatetype, aggregateid, type, payload, id) VALUES ($1, $2, 'OrderPlaced', $3, $4)", append(args, event.id)
}
