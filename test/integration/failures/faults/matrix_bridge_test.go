//go:build faults

package faults

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// killBridge kills the process 50 times, half of them while it starts.
func killBridge(f *faultRun) {
	const kills = 50
	// Linger, so that a killed process takes events with it.
	w := world.New(f.T, world.Newest(f.T), func(cfg *config.Config) { cfg.Kafka.Linger = 20 * time.Millisecond })
	l := f.load(w)
	began, fault, target := time.Now(), time.Now(), w.Postgres().InsertLSN()
	for round := range kills {
		c := w.Daemon("")
		if round%2 == 0 {
			f.recovered(w, fault, target)
			l.More(f.random.IntN(150))
		} else {
			l.More(f.random.IntN(30))
		}
		c.Kill()
		fault, target = time.Now(), w.Postgres().InsertLSN()
		mustBeCheckpointed(w)
	}
	w.Daemon("")
	f.recovered(w, fault, target)
	took := time.Since(began)
	duplicates := f.verify(l)
	window := time.Duration(float64(duplicates) / kills / float64(f.events) * float64(took))
	f.note("kills=%d, duplicates of %s of traffic each", kills, window.Round(time.Millisecond))
	f.within("the traffic that comes again after a kill", window, time.Second)
	if duplicates == 0 && !f.exactlyOnce() {
		f.Error("no duplicates: no kill has hit anything")
	}
}

// terminateBridge drains the process under load.
func terminateBridge(f *faultRun) {
	w := world.New(f.T, world.Newest(f.T), nil)
	l := f.load(w)
	longest := time.Duration(0)
	for range 10 {
		c := w.Daemon("")
		c.AwaitStreaming()
		l.More(100)
		began := time.Now()
		c.Terminate()
		longest = max(longest, time.Since(began))
	}
	w.Daemon("")
	f.note("10 drains, the longest took %s", short(longest))
	f.within("a drain", longest, 10*time.Second)
	if n := f.verify(l); n != 0 {
		f.Errorf("%d duplicates, want 0", n)
	}
}

// adjacentCommits commits pairs of transactions with nothing between their commit records, so that the second's commit
// LSN is the first's end LSN, and kills the process when the first is confirmed and the second is not: who confirms one
// byte more loses the second.
func adjacentCommits(f *faultRun) {
	w := world.New(f.T, world.Newest(f.T), func(cfg *config.Config) {
		cfg.Kafka.MaxRecord, cfg.Kafka.MaxBuffered = 1<<10, 4<<10 // the second takes its time
		cfg.Checkpoint.Interval = 100 * time.Millisecond          // and the first is confirmed meanwhile
	})
	const pairs, rows = 5, 20_000
	second, err := pgx.Connect(f.Context(), w.DSN())
	if err != nil {
		f.Fatal(err)
	}
	defer func() { _ = second.Close(context.Background()) }()
	var want []world.Content
	adjacent := 0
	for pair := range pairs {
		onSecond(f.T, second, "BEGIN")
		onSecond(f.T, second, `INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
			SELECT 'second', 'k', 'T', to_jsonb(i) FROM generate_series($1::int, $2::int) i`, pair*rows+1, (pair+1)*rows)
		c := w.Daemon("")
		w.AwaitCaughtUp()
		w.Exec("BEGIN")
		want = world.Concat(want, w.Order("k", strconv.Itoa(pair)))
		w.Exec("COMMIT")
		onSecond(f.T, second, "COMMIT")
		first := w.Postgres().InsertLSN()
		before := w.Postgres().Confirmed()
		world.Await(f.T, "the first of two to be confirmed", func() error {
			if w.Postgres().Confirmed() == before {
				return errors.New("nothing is")
			}
			return nil
		})
		c.Kill()
		if confirmed := w.Postgres().Confirmed(); confirmed < first {
			adjacent++
		}
	}
	w.Daemon("")
	w.AwaitCaughtUp()
	f.verifyList(w, "order", want)
	missing := map[string]bool{}
	for i := 1; i <= pairs*rows; i++ {
		missing[strconv.Itoa(i)] = true
	}
	for _, e := range w.Published("second") {
		f.events++
		if !missing[e.Value] {
			f.duplicates++
		}
		delete(missing, e.Value)
	}
	if len(missing) > 0 {
		f.Errorf("%d events of second transactions are lost", len(missing))
	}
	f.note("%d of %d kills between two commits", adjacent, pairs)
	if adjacent == 0 {
		f.Error("no kill came between two commits")
	}
}

func onSecond(t *testing.T, conn *pgx.Conn, sql string, args ...any) {
	t.Helper()
	if _, err := conn.Exec(t.Context(), sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// groupCommits kills the process after acknowledgements while commits come in groups.
func groupCommits(f *faultRun) {
	adjacentCommits(f)
	pg := world.OwnPostgres(f.T, "18", servers.PostgresOptions{Fsync: true, Settings: map[string]string{"commit_delay": "5000", "commit_siblings": "1"}})
	w := world.New(f.T, pg.DSN("postgres"), nil)
	l := f.load(w)
	for range 15 {
		c := w.Daemon("")
		before := w.Postgres().Confirmed()
		world.Await(f.T, "an acknowledgement", func() error {
			if w.Postgres().Confirmed() == before {
				return errors.New("nothing is confirmed")
			}
			return nil
		})
		c.Kill()
	}
	w.Daemon("")
	f.verify(l)
}

// compressedPayloads has large payloads that are small in the WAL, confirmed before Kafka goes away with small
// transactions right after them: who adds the length of a message to its LSN confirms those too.
func compressedPayloads(f *faultRun) {
	broker := world.BreakableKafka(f.T)
	w := world.New(f.T, world.Newest(f.T), world.On(broker.Addr()))
	var want []world.Content
	for round := range 5 {
		admin := world.FreeAddr(f.T)
		c := w.Daemon(admin)
		w.AwaitCaughtUp() // with all of the round before
		want = world.Concat(want, w.Order("k", `"`+strings.Repeat("x", 200_000)+`"`))
		w.AwaitCaughtUp()
		end := world.Outage(f.T, broker)
		for i := range 20 {
			want = world.Concat(want, w.Order("k", strconv.Itoa(100*round+i)))
		}
		world.AwaitStatus(f.T, admin, `"in_flight_events":20`)
		c.Kill()
		end()
	}
	w.Daemon("")
	w.AwaitCaughtUp()
	f.verifyList(w, "order", want)
}

// verifyList fails unless the first copies in a topic of one partition are the wanted events in their order.
func (f *faultRun) verifyList(w *world.World, topic string, want []world.Content) {
	f.Helper()
	seen := map[string]bool{}
	var first []world.Content
	for _, e := range w.Published(topic) {
		f.events++
		if seen[e.ID] {
			f.duplicates++
			continue
		}
		seen[e.ID] = true
		first = append(first, e)
	}
	world.MustEqual(f.T, topic, first, want)
}
