//go:build faults

package services

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/wiring"
)

var (
	consumerKills = flag.Int("consumer-kills", 30, "how often TestConsumerKills kills a consumer")
	brokerKills   = flag.Int("broker-kills", 5, "how often it kills the broker")
)

func init() { processes["recorder"] = recorderProcess } //nolint:gochecknoinits // only with the build tag

// Rows go through walferry and a broker to two instances with the inbox, which have the default timeouts. Each kill of a consumer hits
// the one that has had the last effect. Each row takes effect once, and those of a key in order.
func TestConsumerKills(t *testing.T) {
	for name, b := range brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newKillRun(t, name, b.own(t))
			stopLoad := r.load()
			r.catchUp()
			var waits []time.Duration
			for n := 1; n <= *consumerKills; n++ {
				<-time.After(rand.N(time.Second))
				r.killConsumer()
				waits = append(waits, r.catchUp())
				for range n**brokerKills / *consumerKills - (n-1)**brokerKills / *consumerKills {
					must(t, r.server.kill())
					must(t, r.server.start(t.Context()))
					r.catchUp()
				}
			}
			stopLoad()
			written := r.written()
			r.db.inOrder(written)
			duplicates := r.db.query("SELECT count(*)::text FROM duplicates")
			if duplicates == "0" {
				t.Error("there was no duplicate, so this proves nothing")
			}
			slices.Sort(waits)
			t.Logf("%d kills of consumers, %d of the broker: %d events, %s effects, %s duplicates skipped; caught up after %.1f s (median), %.1f s at most",
				*consumerKills, *brokerKills, written, r.db.query("SELECT count(*)::text FROM handled"), duplicates,
				waits[len(waits)/2].Seconds(), waits[len(waits)-1].Seconds())
		})
	}
}

type killRun struct {
	t         *testing.T
	db        *database
	server    server
	at        address
	log       *logbook
	instances map[int]*service // by process ID
}

// newKillRun returns when walferry runs and both instances are ready.
func newKillRun(t *testing.T, name string, s server) *killRun {
	t.Helper()
	db := newRunnerDatabase(t)
	db.exec("ALTER TABLE handled ADD pid int")
	db.exec("CREATE TABLE outbox (id text PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload text)")
	r := &killRun{t, db, s, address{Broker: name, URL: s.url, Group: "billing", Topic: db.name + ".order"}, new(logbook), map[int]*service{}}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(r.log)
		}
	})
	b := bridge.New(wiring.Process{}, bridge.Options{Settings: db.initWith("outbox: [{table: outbox, topic: $.order}]", s.sink).entry.Settings})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := b.Run(t.Context()); err != nil && t.Context().Err() == nil {
			t.Error(err)
		}
	})
	db.exec("INSERT INTO outbox VALUES ('0', 'order', '0', 'Placed', '0')") // Kafka's topic is created with its first event
	r.startConsumer()
	r.startConsumer()
	eventually(t, "both are ready", func() bool { return strings.Count(r.log.String(), consuming+"\n") == 2 })
	return r
}

func (r *killRun) startConsumer() {
	s := startService(r.t, "recorder", r.at, r.log, "CONSUME_DSN="+r.db.dsn)
	r.instances[s.Pid] = s
}

func (r *killRun) killConsumer() {
	pid, err := strconv.Atoi(r.db.query("SELECT pid::text FROM handled ORDER BY place DESC LIMIT 1"))
	must(r.t, err)
	must(r.t, r.instances[pid].Kill())
	says(r.t, <-r.instances[pid].ended, "killed")
	delete(r.instances, pid)
	r.startConsumer()
}

// load writes about 100 rows a second, with 40 keys. Rows come in pairs with the same key. It stays at most 1,000 rows ahead of the
// consumers, so that the time to catch up does not depend on how long a server takes to start.
func (r *killRun) load() (stop func()) {
	conn, done := connect(r.t, r.db.dsn), make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for n := int64(1); ; {
			select {
			case <-done:
				return
			case <-time.After(40 * time.Millisecond):
			}
			inserted, err := conn.Exec(context.Background(), `INSERT INTO outbox SELECT n, 'order', n / 2 % 40, 'Placed', n
				FROM generate_series($1::int, $1 + 3) AS n WHERE $1 < (SELECT last_value + 1000 FROM handled_place_seq)`, n)
			if err != nil {
				r.t.Error(err)
				return
			}
			n += inserted.RowsAffected()
		}
	})
	stop = sync.OnceFunc(func() { close(done); running.Wait() })
	r.t.Cleanup(stop)
	return stop
}

func (r *killRun) written() int {
	n, err := strconv.Atoi(r.db.query("SELECT count(*)::text FROM outbox"))
	must(r.t, err)
	return n
}

// catchUp waits until all rows so far, and a later one of each key, have taken effect.
func (r *killRun) catchUp() time.Duration {
	began, rows := time.Now(), r.written()+80
	eventually(r.t, fmt.Sprint(rows, " rows have taken effect"), func() bool {
		for s := range maps.Values(r.instances) {
			if len(s.ended) > 0 {
				r.t.Fatalf("an instance has ended by itself: %v", <-s.ended)
			}
		}
		<-time.After(100 * time.Millisecond) // the query reads the whole table
		return r.db.query("SELECT (count(DISTINCT number) = $1)::text FROM handled WHERE number < $1", rows) == "true"
	})
	return time.Since(began)
}

func recorderProcess(ctx context.Context, at string) error {
	pool, err := pgxpool.New(ctx, os.Getenv("CONSUME_DSN")+"&pool_max_conns=9")
	if err != nil {
		return err
	}
	return serve(ctx, at, subscribe.Config{Concurrency: 8}, func(ctx context.Context, m event.Message) error {
		fresh, err := box.Handle(ctx, pool, "billing", m.Headers["id"], func(tx pgx.Tx) error {
			const insert = "INSERT INTO handled (key, number, pid) VALUES ($1::text::int, $2::text::int, $3)"
			_, err := tx.Exec(ctx, insert, string(m.Key), string(m.Value), os.Getpid())
			return err
		})
		if err == nil && !fresh {
			_, err = pool.Exec(ctx, "INSERT INTO duplicates VALUES ($1)", string(m.Value))
		}
		<-time.After(rand.N(20 * time.Millisecond)) // a kill often comes between the effect and its acknowledgement
		return err
	})
}
