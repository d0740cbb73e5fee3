package site

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/ledger"
)

// Event is the payload of an event of a Load.
type Event struct {
	Key string `json:"key"`
	Seq int64  `json:"seq"`
}

// Place implements ledger.Event.
func (e Event) Place() (key string, seq int64) { return e.Key, e.Seq }

// InsertOutbox is the statement of a Load for the table that `walferry init` creates.
const InsertOutbox = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', $1, 'placed', $2)"

// Load writes events, and knows which of them are committed. It survives restarts of Postgres.
type Load struct {
	ledger.Ledger[Event]
	site    *Site
	stop    context.CancelFunc
	writers sync.WaitGroup
}

// Load starts four writers, each with keys of its own, which together write about that many events a second. The statement gets the key
// and the payload. Each transaction has several events, some of one key, and one in twenty is rolled back.
func (s *Site) Load(statement string, rate int) *Load {
	const writers, batch = 4, 5
	ctx, stop := context.WithCancel(s.T.Context())
	l := &Load{site: s, stop: stop}
	s.T.Cleanup(l.Stop)
	for writer := range writers {
		l.writers.Go(func() {
			ticker := time.NewTicker(time.Second * writers * batch / time.Duration(rate))
			defer ticker.Stop()
			var conn *pgx.Conn
			for n := int64(0); ctx.Err() == nil; n++ {
				if conn == nil || conn.IsClosed() {
					conn, _ = pgx.Connect(ctx, s.DSN) // the server may be down
				}
				if conn != nil {
					events := make([]Event, batch)
					for i := range events {
						events[i] = Event{fmt.Sprintf("k%d-%d", writer, (n+int64(i/2))%8), n*batch + int64(i)}
					}
					l.Settle(write(context.WithoutCancel(ctx), conn, statement, events, n%20 != 19), events...)
				}
				<-ticker.C
			}
			if conn != nil {
				_ = conn.Close(ctx)
			}
		})
	}
	return l
}

func write(ctx context.Context, conn *pgx.Conn, statement string, events []Event, commit bool) ledger.Outcome {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	var b pgx.Batch
	b.Queue("BEGIN")
	for _, e := range events {
		b.Queue(statement, e.Key, fmt.Sprintf(`{"key":%q,"seq":%d}`, e.Key, e.Seq))
	}
	if err := conn.SendBatch(ctx, &b).Close(); err != nil || !commit {
		_, _ = conn.Exec(ctx, "ROLLBACK") // fails only with the connection
		return ledger.RolledBack
	}
	if _, err := conn.Exec(ctx, "COMMIT"); err != nil {
		return ledger.Unclear
	}
	return ledger.Committed
}

// Stop lets the writers finish their transactions.
func (l *Load) Stop() {
	l.stop()
	l.writers.Wait()
}

// Prove stops the writers, and waits until payloads returns every committed event. Those of a key must be in the order of their delivery.
// The test fails if first deliveries are out of order, or an event was never committed. Duplicates are left to the caller.
func (l *Load) Prove(payloads func() [][]byte) (proof ledger.Proof[Event]) {
	t := l.site.T
	t.Helper()
	l.Stop()
	Await(t, "all committed events", func() error {
		all := payloads()
		events := make([]Event, len(all))
		for i, payload := range all {
			l.site.Check(json.Unmarshal(payload, &events[i]))
		}
		proof = l.Check(events)
		if len(proof.Lost) > 0 {
			return fmt.Errorf("%v; the first lost one is %v", proof, proof.Lost[0])
		}
		return nil
	})
	t.Log(proof)
	if proof.Committed == 0 || len(proof.OutOfOrder)+len(proof.Phantoms) > 0 {
		t.Errorf("%v", proof)
	}
	return proof
}
