package world

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	loadKeys    = 50
	loadWriters = 8
	loadPace    = 25 * time.Millisecond // between a writer's transactions
)

// Load is a set of writers that fill the outbox until stop, over any fault of Postgres.
type Load struct {
	W           *World
	Ledger      *LoadLedger
	Lost        LostWAL         // see audit
	Ignore      string          // a topic of other events than the ledger's
	Overtaking  map[string]bool // see audit
	Interleaved bool            // likewise
	Rows        string          // a query for the ids of all committed rows, if the outbox does not keep them
	halt        context.CancelFunc
	writers     sync.WaitGroup
}

// NewSeed returns the source of a test's random choices. WALFERRY_SEED repeats those of a
// run before.
func NewSeed(t *testing.T) *rand.Rand {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if s := os.Getenv("WALFERRY_SEED"); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatalf("WALFERRY_SEED: %v", err)
		}
	}
	t.Logf("WALFERRY_SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// StartLoad creates the topics and starts the writers.
func (w *World) StartLoad(random *rand.Rand) *Load {
	w.T.Helper()
	if w.Cfg.Sink.File == "" {
		w.Kafka().createLedgerTopics()
	}
	l := &Load{W: w, Ledger: NewLedger(loadKeys)}
	l.Start(random)
	w.T.Cleanup(l.Stop)
	return l
}

// Start starts the writers, for the first time or after a stop.
func (l *Load) Start(random *rand.Rand) {
	ctx, halt := context.WithCancel(context.Background())
	l.halt = halt
	for i := range loadWriters {
		writer := &Writer{Ledger: l.Ledger, dsn: l.W.DSN(), Random: rand.New(rand.NewPCG(random.Uint64(), 0))}
		for key := i; key < loadKeys; key += loadWriters {
			writer.Keys = append(writer.Keys, key)
		}
		l.writers.Go(func() { writer.run(ctx) })
	}
}

// createLedgerTopics creates a ledger's topics, each with several partitions and with the brokers' default of replicas.
func (k Kafka) createLedgerTopics() {
	k.w.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(k.w.Cfg.Kafka.Brokers...))
	if err != nil {
		k.w.T.Fatal(err)
	}
	defer client.Close()
	for _, kind := range LedgerTypes {
		if _, err := kadm.NewClient(client).CreateTopic(k.w.T.Context(), 3, -1, nil, k.w.Prefix+"."+kind); err != nil {
			k.w.T.Fatal(err)
		}
	}
}

// DSN returns the DSN of the world's database, whatever the bridge is configured with.
func (w *World) DSN() string { return DSNOf(w.T, w.Admin, w.Prefix) }

// Stop ends the writers, each after its transaction.
func (l *Load) Stop() {
	l.halt()
	l.writers.Wait()
}

// More waits until n more transactions have committed.
func (l *Load) More(n int) {
	l.W.T.Helper()
	target := l.Ledger.commits() + n
	Await(l.W.T, fmt.Sprintf("%d more transactions", n), func() error {
		if got := l.Ledger.commits(); got < target {
			return fmt.Errorf("%d to go", target-got)
		}
		return nil
	})
}

// Audit is inspect for tests that only want the number of duplicates.
func (l *Load) Audit() int {
	l.W.T.Helper()
	return l.Inspect(func(*kgo.Record) {}).Duplicates()
}

// Inspect stops the writers, waits until the bridge that runs has confirmed everything, and
// compares the topics with the ledger. It shows each record to another checker too.
func (l *Load) Inspect(also func(*kgo.Record)) *Audit {
	l.W.T.Helper()
	l.Stop()
	l.W.Postgres().Reconnect()
	l.W.AwaitCaughtUp()
	if err := l.Ledger.Resolve(l.W.Postgres().ids(cmp.Or(l.Rows, "TABLE outbox"))); err != nil {
		l.W.T.Fatalf("the ledger is wrong: %v", err)
	}
	a := l.Ledger.Audit(l.W.Prefix)
	a.Overtaking, a.Interleaved, a.Lost = l.Overtaking, l.Interleaved, l.Lost
	l.W.EachRecord(func(r *kgo.Record) {
		if r.Topic != l.Ignore {
			a.See(r)
		}
		also(r)
	})
	a.Finish()
	l.W.T.Logf("%d transactions, %d events delivered, %d duplicates", l.Ledger.commits(), len(a.First), a.Duplicates())
	if len(a.Faults) > 0 || len(a.First) == 0 {
		l.W.T.Errorf("faults: %v", a.Faults)
		for _, line := range a.Report {
			l.W.T.Log(line)
		}
	}
	return a
}

// Reconnect replaces the world's connection, which may have died with the server.
func (pg Postgres) Reconnect() {
	pg.w.T.Helper()
	_ = pg.w.Conn.Close(context.Background())
	Await(pg.w.T, "Postgres to accept connections", func() (err error) {
		pg.w.Conn, err = pgx.Connect(pg.w.T.Context(), pg.w.DSN()+"&client_encoding=UTF8")
		return err
	})
}

// ids returns the column id of a query.
func (pg Postgres) ids(query string) map[string]bool {
	pg.w.T.Helper()
	rows, _ := pg.w.Conn.Query(pg.w.T.Context(), "SELECT id::text FROM ("+query+") AS q")
	list, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		pg.w.T.Fatal(err)
	}
	ids := make(map[string]bool, len(list))
	for _, id := range list {
		ids[id] = true
	}
	return ids
}

// Writer writes transactions, one after another, and owns some keys.
type Writer struct {
	Ledger *LoadLedger
	dsn    string
	Keys   []int
	Random *rand.Rand
	Conn   *pgx.Conn // nil: has to connect
}

func (w *Writer) run(ctx context.Context) {
	pace := time.NewTicker(loadPace)
	defer pace.Stop()
	defer w.disconnect()
	for {
		select {
		case <-ctx.Done():
			return
		case <-pace.C:
		}
		// Only between transactions may ctx end it, or the outcome would be unclear.
		patient, cancel := context.WithTimeout(context.WithoutCancel(ctx), Patience)
		if w.Conn == nil {
			w.Conn, _ = pgx.Connect(patient, w.dsn) // nil again while the server is down
		}
		if w.Conn != nil && !w.Transaction(patient) {
			w.disconnect()
		}
		cancel()
	}
}

func (w *Writer) disconnect() {
	if w.Conn != nil {
		_ = w.Conn.Close(context.Background())
		w.Conn = nil
	}
}

// Transaction writes a few events in one transaction and notes what became of them. It
// returns false when the connection is of no use any more.
func (w *Writer) Transaction(ctx context.Context) bool {
	sizes := []int{1, 1, 1, 2, 2, 3, 5, 8, 13, 40}
	refs := make([]Ref, sizes[w.Random.IntN(len(sizes))])
	for i := range refs {
		refs[i] = w.Ledger.Next(w.Keys[w.Random.IntN(len(w.Keys))])
	}
	batch := &pgx.Batch{}
	batch.Queue("BEGIN")
	kept, undone := refs, []Ref(nil)
	if len(refs) > 1 && w.Random.IntN(4) == 0 { // a savepoint that is rolled back
		n := w.Random.IntN(len(refs))
		kept, undone = refs[n:], refs[:n]
		batch.Queue("SAVEPOINT s")
		queue(batch, undone)
		batch.Queue("ROLLBACK TO s")
	}
	queue(batch, kept)
	end, outcome := "COMMIT", Committed
	if w.Random.IntN(10) == 0 {
		end, outcome = "ROLLBACK", RolledBack
	}
	w.Ledger.SettleAs(RolledBack, undone...)
	if err := w.Conn.SendBatch(ctx, batch).Close(); err != nil {
		w.Ledger.SettleAs(RolledBack, kept...) // COMMIT was never sent
		return false
	}
	_, err := w.Conn.Exec(ctx, end)
	if err != nil && outcome == Committed {
		outcome = Unclear
	}
	w.Ledger.SettleAs(outcome, kept...)
	return err == nil
}

func queue(batch *pgx.Batch, refs []Ref) {
	for _, r := range refs {
		if r.message() {
			batch.Queue("SELECT pg_logical_emit_message(true, 'outbox', $1::text)", fmt.Sprintf(
				`{"id": %q, "aggregatetype": %q, "aggregateid": %q, "type": "T", "payload": %s}`,
				r.ID(), r.AggregateType(), r.AggregateID(), r.Payload()))
			continue
		}
		batch.Queue("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ($1::text::uuid, $2, $3, 'T', $4::text::jsonb)",
			r.ID(), r.AggregateType(), r.AggregateID(), r.Payload())
	}
}
