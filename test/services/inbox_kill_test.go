package services

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/outbox"
)

// From Postgres over Kafka to a consumer that is killed again and again under load: each event takes effect once.
func TestKilledConsumer(t *testing.T) {
	const kills, each = 12, 300
	db := newDatabase(t, newest, "")
	newInbox(t, db)
	db.exec("CREATE TABLE duplicates (n int)")
	bridge := db.init("outbox: [{table: outbox, topic: '$.{aggregatetype}'}]")
	w := newWriter(t, outbox.Config{Topic: db.name + ".{aggregatetype}"})
	killed := make(chan error, 1)
	go func() {
		for range kills {
			consumer, err := startConsumer(t.Context(), "consumer", db.name+".order", db.dsn)
			if err != nil {
				killed <- err
				return
			}
			<-time.After(rand.N(300 * time.Millisecond))
			consumer.kill()
		}
		killed <- nil
	}()
	written := 0
	for killing := true; killing; written += each {
		select {
		case err := <-killed:
			if err != nil {
				t.Fatal(err)
			}
			killing = false
		default:
		}
		events := make([]outbox.Event, each)
		for i := range events {
			events[i] = outbox.Event{AggregateType: "order", AggregateID: strconv.Itoa(i), Type: "T", Payload: []byte("{}")}
		}
		if err := pgx.BeginFunc(t.Context(), db.conn, func(tx pgx.Tx) error { return w.Write(t.Context(), tx, events...) }); err != nil {
			t.Fatal(err)
		}
		bridge.publish()
	}
	last, err := startConsumer(t.Context(), "consumer", db.name+".order", db.dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer last.kill()
	db.waitFor(fmt.Sprintf("SELECT (count(*) >= %d)::text FROM inbox", written))
	got := db.query("SELECT count(*) || ' ' || count(DISTINCT e.id) || ' ' || count(o.id) FROM effects e LEFT JOIN outbox o ON o.id::text = e.id")
	if want := fmt.Sprint(written, written, written); got != want {
		t.Errorf("effects, IDs, events: %s, want %s", got, want)
	}
	duplicates := db.query("SELECT coalesce(sum(n), 0)::text FROM duplicates")
	if duplicates == "0" {
		t.Error("there was no duplicate, so this proves nothing")
	}
	t.Logf("%d events, %d kills, %s duplicates", written, kills, duplicates)
}

type process struct{ cmd *exec.Cmd }

// processes are what the binary of these tests runs instead of them, if CONSUME_AS has the name.
var processes = map[string]func(ctx context.Context, topic string) error{
	"consumer": consumerProcess, "runner": runnerProcess, "crashing": crashingProcess,
}

// startConsumer starts one of processes, and returns when it has its first events.
func startConsumer(ctx context.Context, name, topic, dsn string) (*process, error) {
	brokers, err := kafka()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = append(os.Environ(), "CONSUME_AS="+name, "CONSUME_KAFKA="+brokers, "CONSUME_TOPIC="+topic, "CONSUME_DSN="+dsn)
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{cmd}
	if line, err := bufio.NewReader(output).ReadString('\n'); line != consuming+"\n" {
		p.kill()
		return nil, fmt.Errorf("the consumer ended by itself: %s, %w", line, err)
	}
	return p, nil
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

const consuming = "consuming"

// consumerProcess is the consumer that TestKilledConsumer starts and kills.
func consumerProcess(ctx context.Context, topic string) error {
	pool, err := pgxpool.New(ctx, os.Getenv("CONSUME_DSN"))
	if err != nil {
		return err
	}
	// A static member: Kafka gives its partitions to the next process at once.
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Getenv("CONSUME_KAFKA"), ",")...), kgo.ConsumeTopics(topic),
		kgo.ConsumerGroup(topic), kgo.InstanceID("consumer"), kgo.DisableAutoCommit(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return err
	}
	for polls := 0; ; polls++ {
		fetches := client.PollRecords(ctx, 100)
		if err := fetches.Err(); err != nil {
			return err
		}
		if polls == 0 {
			fmt.Println(consuming)
		}
		var ids []string
		for _, r := range fetches.Records() {
			ids = append(ids, header(r, "id"))
		}
		fresh, err := handleAll(ctx, pool, ids, polls%2 == 1)
		if err != nil {
			return err
		}
		if duplicates := len(ids) - fresh; duplicates > 0 {
			if _, err := pool.Exec(ctx, "INSERT INTO duplicates VALUES ($1)", strconv.Itoa(duplicates)); err != nil {
				return err
			}
		}
		if polls%3 < 2 {
			continue
		}
		if err := client.CommitRecords(ctx, fetches.Records()...); err != nil {
			return err
		}
	}
}

func header(r *kgo.Record, key string) string {
	for _, h := range r.Headers {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}

// handleAll handles the events in one transaction, or each in its own.
func handleAll(ctx context.Context, pool *pgxpool.Pool, ids []string, batch bool) (fresh int, err error) {
	if batch {
		return box.HandleBatch(ctx, pool, "killed", ids, func(tx pgx.Tx, fresh []int) error {
			for _, i := range fresh {
				if err := effectOf(ctx, "killed", ids[i])(tx); err != nil {
					return err
				}
			}
			return nil
		})
	}
	for _, id := range ids {
		first, err := box.Handle(ctx, pool, "killed", id, effectOf(ctx, "killed", id))
		if err != nil {
			return fresh, err
		}
		if first {
			fresh++
		}
	}
	return fresh, nil
}
