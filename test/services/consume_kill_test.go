package services

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
)

var kills = flag.Int("kills", 10, "how often TestKilledRunner kills the consumer")

// A service with consume and inbox is killed again and again under load. Each record takes effect once, and those of a key in order.
func TestKilledRunner(t *testing.T) {
	const each, keys = 1000, 40
	db, s := newRunnerDatabase(t), newStream(t, 4)
	for i := range *kills {
		s.produce(i*each, (i+1)*each, keys)
		consumer, err := startConsumer(t.Context(), "runner", s.name, db.dsn)
		if err != nil {
			t.Fatal(err)
		}
		<-time.After(rand.N(500 * time.Millisecond))
		consumer.kill()
	}
	s.produce(*kills*each, (*kills+1)*each, keys)
	last, err := startConsumer(t.Context(), "runner", s.name, db.dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer last.kill()
	written := (*kills + 1) * each
	db.inOrder(written)
	duplicates := db.query("SELECT count(*)::text FROM duplicates")
	if duplicates == "0" {
		t.Error("there was no duplicate, so this proves nothing")
	}
	t.Logf("%d records, %d kills, %s duplicates", written, *kills, duplicates)
}

// A service stops for a while, as in a suspended virtual machine, and another one takes its partitions. When it continues, it has old records in
// its hands. Even these take effect once and in order, and then it ends, because it would have nothing to do.
func TestFrozenRunner(t *testing.T) {
	const records = 20_000
	db, s := newRunnerDatabase(t), newStream(t, 4)
	s.produce(0, records, 40)
	frozen, err := startConsumer(t.Context(), "runner", s.name, db.dsn)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- frozen.cmd.Wait() }()
	<-time.After(300 * time.Millisecond)
	if err := frozen.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	next, err := startConsumer(t.Context(), "runner", s.name, db.dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer next.kill()
	<-time.After(300 * time.Millisecond)
	if err := frozen.cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	db.inOrder(records)
	select {
	case err := <-ended:
		if err == nil {
			t.Error("the first service has ended without an error")
		}
	case <-time.After(patience):
		t.Error("the first service still runs")
		_ = frozen.cmd.Process.Kill()
	}
}

func newRunnerDatabase(t *testing.T) *database {
	t.Helper()
	db := newDatabase(t, newest, "")
	newInbox(t, db)
	db.exec("CREATE TABLE handled (place bigserial, key int, number int)")
	db.exec("CREATE TABLE duplicates (number text)")
	return db
}

// inOrder waits until so many records are handled, and fails unless each took effect once, and after the earlier ones of its key.
func (db *database) inOrder(records int) {
	db.t.Helper()
	for n := 0; n < records; { // in steps, because many kills leave a backlog of minutes on a busy machine
		n = min(n+5000, records)
		db.waitFor(fmt.Sprintf("SELECT (count(*) >= %d)::text FROM handled", n))
	}
	if got, want := db.query("SELECT count(*) || ' ' || count(DISTINCT number) FROM handled"), fmt.Sprint(records, records); got != want {
		db.t.Errorf("effects, records: %s, want %s", got, want)
	}
	disorder := "SELECT count(*)::text FROM (SELECT number < lag(number) OVER (PARTITION BY key ORDER BY place) AS back FROM handled) AS h WHERE back"
	if n := db.query(disorder); n != "0" {
		db.t.Errorf("%s records come after a later one of their key", n)
	}
}

// runnerProcess is the service that these tests start.
func runnerProcess(ctx context.Context, topic string) error {
	pool, err := pgxpool.New(ctx, os.Getenv("CONSUME_DSN"))
	if err != nil {
		return err
	}
	var first sync.Once
	handle := func(ctx context.Context, r *kgo.Record) error {
		first.Do(func() { fmt.Println(consuming) })
		fresh, err := box.Handle(ctx, pool, "killed", string(r.Value), func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "INSERT INTO handled (key, number) VALUES ($1::text::int, $2::text::int)", string(r.Key), string(r.Value))
			return err
		})
		if err == nil && !fresh {
			_, err = pool.Exec(ctx, "INSERT INTO duplicates VALUES ($1)", string(r.Value))
		}
		return err
	}
	cfg := consume.Config{Group: topic, Topics: []string{topic}, CommitInterval: 50 * time.Millisecond, Concurrency: 20}
	// A static member: Kafka gives its partitions to the next process at once.
	runner, err := consume.New(cfg, handle, kgo.SeedBrokers(strings.Split(os.Getenv("CONSUME_KAFKA"), ",")...), kgo.InstanceID("consumer"))
	if err != nil {
		return err
	}
	return runner.Run(ctx)
}
