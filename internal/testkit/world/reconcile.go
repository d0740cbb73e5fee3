package world

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/event"
)

// IndexNow adds an entry to the index of the checkpoint, as a bridge does each minute: that of a minute in the future.
func (k Kafka) IndexNow(minute int) {
	k.w.T.Helper()
	e := checkpoint.Entry{Pos: k.w.Postgres().lsnOf("SELECT pg_current_wal_insert_lsn()::text"), Time: time.Now(), Timeline: 1}
	e.SystemID = k.w.Query("SELECT system_identifier::text FROM pg_control_system()")
	e.Snapshot = k.w.Query("SELECT pg_snapshot_xmin(s) || ':' || pg_snapshot_xmax(s) || ':' FROM pg_current_snapshot() s")
	value, err := json.Marshal(&e)
	if err != nil {
		k.w.T.Fatal(err)
	}
	p := k.Publisher()
	key := fmt.Sprintf("shop/%s/t/9999-01-01T00:%02dZ", k.w.Prefix, minute)
	p.Append(&kgo.Record{Topic: k.w.Cfg.Checkpoint.Topic, Key: []byte(key), Value: value})
	p.Flush()
}

func (pg Postgres) lsnOf(sql string) event.LSN {
	pg.w.T.Helper()
	l, err := event.ParseLSN(pg.w.Query(sql))
	if err != nil {
		pg.w.T.Fatal(err)
	}
	return l
}

// Update runs SQL on a connection that ends, and so tells the statistics.
func (pg Postgres) Update(sql string) {
	pg.w.T.Helper()
	conn, err := pgx.Connect(pg.w.T.Context(), pg.w.DSN())
	if err != nil {
		pg.w.T.Fatal(err)
	}
	if _, err := conn.Exec(pg.w.T.Context(), sql); err != nil {
		pg.w.T.Error(err)
	}
	if err := conn.Close(pg.w.T.Context()); err != nil {
		pg.w.T.Error(err)
	}
	Await(pg.w.T, "the statistics", func() error {
		if pg.w.Query("SELECT sum(n_tup_upd)::text FROM pg_stat_user_tables WHERE relname LIKE 'outbox%'") == "0" {
			return errors.New("no update is counted")
		}
		return nil
	})
}

// DeadLetterTopic makes sure that the topic exists and returns its name.
func (k Kafka) DeadLetterTopic() string {
	k.w.T.Helper()
	topic := k.w.Cfg.Kafka.DeadLetterTopic
	if _, err := k.Admin().CreateTopic(k.w.T.Context(), 1, -1, nil, topic); err != nil && !strings.Contains(err.Error(), "already exists") {
		k.w.T.Fatal(err)
	}
	return topic
}

// Agrees fails unless table and topics agree in everything and nothing is unknown.
func (cmds Commands) Agrees(rows int64) *reconcile.Result {
	cmds.w.T.Helper()
	r, report := cmds.Reconcile(false)
	c := r.Total
	if !r.Agree || len(report) != 0 || c.Rows < rows || c.Missing+c.Duplicated+c.Different+c.OutOfOrder+c.Unknown+c.OrderUnknown+c.Unpublishable != 0 {
		cmds.w.T.Errorf("%+v\n%+v", r, report)
	}
	return r
}

// PublishMostOf100 writes 100 rows, each by a command of one transaction, appends the records of most of them to their topic, and returns the
// ids of the others.
func (k Kafka) PublishMostOf100() (missing []string) {
	k.w.T.Helper()
	topic := k.CreateTopic("order", 1, nil)
	k.w.Exec("ALTER TABLE outbox ALTER id TYPE text")
	k.w.Exec(`DO $$ BEGIN FOR n IN 0..99 LOOP
		INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (n, 'order', 'k', 'T', to_jsonb(n));
	END LOOP; END $$`)
	p := k.Publisher()
	for n := range 100 {
		if n%10 == 3 {
			missing = append(missing, fmt.Sprint(n))
			continue
		}
		p.Append(p.Record(topic, fmt.Sprint(n), "k", fmt.Sprint(n)))
	}
	p.Flush()
	return missing
}

// Reported is a line of a report.
type Reported struct {
	Kind, ID, Table, Topic string
	Partition              int32
	Offset                 *int64
	OtherPartition         *int32 `json:"other_partition"`
	OtherOffset            *int64 `json:"other_offset"`
	Repaired               bool
}

func ParseReport(t *testing.T, text io.Reader) (lines []Reported) {
	t.Helper()
	dec := json.NewDecoder(text)
	for dec.More() {
		var l Reported
		if err := dec.Decode(&l); err != nil {
			t.Fatal(err)
		}
		lines = append(lines, l)
	}
	return lines
}

// Reconcile compares the world's table with its topics. A bridge or ConfirmAll must be running, because it waits until the slot has reached
// the end of the WAL, and even an idle server writes WAL.
func (cmds Commands) Reconcile(repair bool) (*reconcile.Result, []Reported) {
	cmds.w.T.Helper()
	var report bytes.Buffer
	r, err := reconcile.Run(cmds.w.T.Context(), reconcile.Options{
		DB: cmds.w.Open(), Repair: repair, MaxRepair: 30, Report: &report,
		Memory: 1 << 20, Dir: cmds.w.T.TempDir(), Timeout: Patience,
	})
	if err != nil {
		cmds.w.T.Fatal(err)
	}
	return r, ParseReport(cmds.w.T, &report)
}

// CreateTopic creates one of the world's topics.
func (k Kafka) CreateTopic(name string, partitions int32, configs map[string]*string) string {
	k.w.T.Helper()
	topic := k.w.Prefix + "." + name
	if _, err := k.Admin().CreateTopic(k.w.T.Context(), partitions, -1, configs, topic); err != nil {
		k.w.T.Fatal(err)
	}
	return topic
}

// ConfirmAll has the slot confirm everything, as if a bridge published it, until the function that it returns is called or the
// test ends.
func (pg Postgres) ConfirmAll() (stop func()) {
	pg.w.T.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	conn, err := pgx.Connect(ctx, pg.w.DSN())
	if err != nil {
		pg.w.T.Fatal(err)
	}
	go func() {
		defer close(done)
		defer func() { _ = conn.Close(context.Background()) }()
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for {
			// Without ctx: the server would finish a statement that is cancelled, after stop has returned.
			if _, err := conn.Exec(context.Background(), "SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", pg.w.Prefix); err != nil {
				pg.w.T.Error(err)
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
		}
	}()
	stop = func() {
		cancel()
		<-done
	}
	pg.w.T.Cleanup(stop)
	return stop
}

// Publisher writes records as a bridge would have, for tests that want others than it would have written.
type Publisher struct {
	w        *World
	client   *kgo.Client
	position int
}

func (k Kafka) Publisher() *Publisher {
	k.w.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(k.w.Cfg.Kafka.Brokers...), kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)),
		kgo.ProducerLinger(5*time.Millisecond))
	if err != nil {
		k.w.T.Fatal(err)
	}
	k.w.T.Cleanup(client.Close)
	return &Publisher{w: k.w, client: client}
}

// Record returns the record of an event with the next position.
func (p *Publisher) Record(topic, id, key, value string, headers ...kgo.RecordHeader) *kgo.Record {
	p.position++
	return &kgo.Record{
		Topic: topic, Key: []byte(key), Value: []byte(value),
		Headers: append([]kgo.RecordHeader{
			{Key: "id", Value: []byte(id)},
			{Key: "walferry-position", Value: fmt.Appendf(nil, "7312345678901234567/1/0/%X/0", 16*p.position)},
		}, headers...),
	}
}

func (p *Publisher) Append(r *kgo.Record) {
	p.client.Produce(context.Background(), r, func(_ *kgo.Record, err error) {
		if err != nil {
			p.w.T.Error(err)
		}
	})
}

func (p *Publisher) Flush() {
	p.w.T.Helper()
	if err := p.client.Flush(p.w.T.Context()); err != nil {
		p.w.T.Fatal(err)
	}
}

func (cmds Commands) Reconciled() *reconcile.Result {
	cmds.w.T.Helper()
	r, _ := cmds.Reconcile(false)
	return r
}

// Repairs publishes what is missing.
func (cmds Commands) Repairs(n int64) {
	cmds.w.T.Helper()
	r, report := cmds.Reconcile(true)
	if r.Total.Repaired != n || r.Total.Missing != n {
		cmds.w.T.Errorf("%d of %d are repaired, want %d", r.Total.Repaired, r.Total.Missing, n)
	}
	for _, l := range report {
		if l.Repaired != (l.Kind == "missing") {
			cmds.w.T.Errorf("%+v", l)
		}
	}
}
