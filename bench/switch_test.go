//go:build debezium

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
)

// switched is the slot and the topic.
const switched = "switched"

// TestSwitchFromDebeziumAndBack follows docs/guides/debezium.md: under load, Debezium Server, walferry and Debezium Server again publish from one
// slot. No event may be missing, each key keeps its order, and an event that comes twice has the same id.
func TestSwitchFromDebeziumAndBack(t *testing.T) {
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	h := &harness{out: os.Stderr, began: time.Now()}
	var err error
	h.tools.debezium, err = findDebezium(ctx, "../.cache/bench", h.say)
	must(err)
	h.bed, err = newTestbed(ctx, "../bin/walferry")
	must(err)
	defer func() { _ = h.bed.close() }()
	must(h.connect())
	defer h.client.Close()
	out := kafkaOutlet{h.bed.kafka, h.client}
	must(out.create(ctx, switched))
	w := switchedDatabase(t)

	written, end := writeOrders(t, w.dsn())
	// publishes runs a program until the topic has got 2,000 events more, and ends it with the signal.
	publishes := func(ends syscall.Signal, cmd *exec.Cmd, err error) {
		t.Helper()
		must(err)
		cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
		before, err := countRecords(ctx, h.client, switched)
		must(err)
		must(cmd.Start())
		h.say("%s runs, %d written", filepath.Base(cmd.Path), written.Load())
		waiting, cancel := context.WithTimeout(ctx, 3*time.Minute)
		defer cancel()
		ended := make(chan error, 1)
		go func() {
			ended <- cmd.Wait()
			cancel()
		}()
		must(poll(waiting, 100*time.Millisecond, func() (bool, error) {
			now, err := countRecords(ctx, h.client, switched)
			return now >= before+2000, err
		}))
		must(cmd.Process.Signal(ends))
		h.say("%s is stopped: %v, %d written", filepath.Base(cmd.Path), <-ended, written.Load())
	}
	r := run{name: debezium, id: switched, wal: w, out: out}
	config := filepath.Join(h.bed.dir, "walferry.yaml")
	must(os.WriteFile(config, fmt.Appendf(nil, `databases:
  - {name: shop, dsn: %q, slot: %s, publication: walferry, outbox: [{table: public.outbox, topic: %s}], messages: {prefix: ""}}
kafka: {brokers: [%q], compression: lz4, tls: {enabled: false}}
admin: {listen: ""}
`, w.dsn(), switched, switched, h.bed.kafka.Addr()), 0o600))

	walferry := func(flags ...string) *exec.Cmd {
		return exec.CommandContext(ctx, h.bed.walferry, append([]string{"run", "--config", config}, flags...)...)
	}
	for _, ends := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		cmd, err := debeziumCommand(ctx, h, r)
		publishes(ends, cmd, err)
		publishes(ends, walferry("--adopt-slot", "--accept-gap"), nil)
	}
	end()
	var until string
	must(w.conn.QueryRow(ctx, "SELECT pg_current_wal_lsn()::text").Scan(&until))
	last := walferry("--until-lsn", until)
	last.Stderr = os.Stderr
	must(last.Run())
	checkSwitched(t, h, written.Load())
}

// switchedDatabase starts a Postgres with the outbox table, its publication and the slot.
func switchedDatabase(t *testing.T) *wal {
	pg, err := startPostgres(t.Context(), false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	w := &wal{pg: pg}
	err = execute(t.Context(), w.dsn(), `CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text NOT NULL,
		aggregateid text NOT NULL, type text, payload text)`,
		"CREATE PUBLICATION walferry FOR TABLE outbox", "SELECT pg_create_logical_replication_slot('"+switched+"', 'pgoutput')")
	if err == nil {
		w.conn, err = pgx.Connect(t.Context(), w.dsn())
	}
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// writeOrders writes events for 20 keys, numbered from 1, until end is called. The numbers of a key ascend.
func writeOrders(t *testing.T, dsn string) (written *atomic.Int64, end func()) {
	written = &atomic.Int64{}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		conn, err := pgx.Connect(ctx, dsn)
		for n := int64(1); err == nil && ctx.Err() == nil; n++ {
			if _, err = conn.Exec(context.WithoutCancel(ctx), "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', $1, 'T', $2)",
				strconv.FormatInt(n%20, 10), strconv.FormatInt(n, 10)); err == nil {
				written.Store(n)
			}
			time.Sleep(2 * time.Millisecond)
		}
		ended <- err
	}()
	return written, func() {
		cancel()
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
	}
}

func checkSwitched(t *testing.T, h *harness, written int64) {
	records, err := countRecords(t.Context(), h.client, switched)
	if err != nil {
		t.Fatal(err)
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(h.bed.kafka.Addr()), kgo.ConsumeTopics(switched), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ids, last, twice := map[int64]string{}, map[string]int64{}, 0
	for read := int64(0); read < records; {
		fetches := client.PollFetches(t.Context())
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		read += int64(fetches.NumRecords())
		fetches.EachRecord(func(r *kgo.Record) {
			n, err := strconv.ParseInt(string(r.Value), 10, 64)
			if err != nil {
				t.Fatalf("value %q", r.Value)
			}
			id := ""
			for _, header := range r.Headers {
				if header.Key == "id" {
					if json.Unmarshal(header.Value, &id) != nil { // Debezium's has quotes
						id = string(header.Value)
					}
				}
			}
			if before, again := ids[n]; again {
				twice++
				if before != id {
					t.Errorf("event %d came with the ids %s and %s", n, before, id)
				}
				return
			}
			ids[n] = id
			if key := string(r.Key); last[key] > n {
				t.Errorf("key %s: event %d came after %d", key, n, last[key])
			} else {
				last[key] = n
			}
		})
	}
	h.say("%d written, %d in the topic, %d of them twice", written, len(ids), twice)
	if int64(len(ids)) != written {
		t.Errorf("%d events are missing", written-int64(len(ids)))
	}
}
