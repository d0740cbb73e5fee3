package stream

import (
	"context"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestAMillionRowsInOneTransaction(t *testing.T) {
	const rows = 1_000_000
	w := world.New(t, world.Newest(t), nil)
	w.Exec("ALTER TABLE outbox ALTER id TYPE text, ADD COLUMN n int")
	w.Exec(`INSERT INTO outbox (id, n, aggregatetype, aggregateid, type, payload)
		SELECT n, n, 'order', 'key ' || n % 1000, 'T', jsonb_build_object('n', n, 'filler', repeat(md5(n::text), 4)) FROM generate_series(0, $1::int - 1) n`, rows)
	w.DrainWithBinary(rows)

	// To read them all takes the race detector a minute. Instead: as many as there should be,
	// and all over the topic each at its place.
	ends, err := w.Kafka().Admin().ListEndOffsets(t.Context(), w.Prefix+".order")
	if end, _ := ends.Lookup(w.Prefix+".order", 0); err != nil || end.Offset != rows {
		t.Fatalf("%d records, want %d: %v", end.Offset, rows, err)
	}
	for offset := int64(0); offset < rows; offset = min(offset+rows/40, max(offset+1, rows-1)) {
		records := fetch(w, "order", offset)
		for i, r := range records {
			if n := offset + int64(i); r.Offset != n || world.Header(r, "id") != fmt.Sprint(n) || string(r.Key) != fmt.Sprint("key ", n%1000) {
				t.Fatalf("record %d at %d has id %s and key %s", n, r.Offset, world.Header(r, "id"), r.Key)
			}
		}
		if got, want := string(records[0].Value), w.Query("SELECT payload::text FROM outbox WHERE id = $1", fmt.Sprint(offset)); got != want {
			t.Errorf("value %s, want %s", got, want)
		}
	}
}

// fetch returns records of a topic's only partition, one or more, from an offset on.
func fetch(w *world.World, topic string, offset int64) []*kgo.Record {
	w.T.Helper()
	ctx, cancel := context.WithTimeout(w.T.Context(), world.Patience)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(world.SharedKafka()...), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		w.Prefix + "." + topic: {0: kgo.NewOffset().At(offset)},
	}), kgo.FetchMaxPartitionBytes(1), kgo.FetchMaxBytes(1)) // no more than it takes for one batch
	if err != nil {
		w.T.Fatal(err)
	}
	defer client.Close()
	fetches := client.PollFetches(ctx)
	if err := fetches.Err(); err != nil || fetches.NumRecords() == 0 {
		w.T.Fatalf("no record from offset %d on: %v", offset, err)
	}
	return fetches.Records()
}

func TestRowsAndMessagesInALargeTransaction(t *testing.T) {
	const pairs = 100_000
	w := world.New(t, world.Newest(t), nil)
	w.Exec("ALTER TABLE outbox ALTER id TYPE text")
	w.Exec(fmt.Sprintf(`DO $$ BEGIN FOR i IN 0..%d LOOP
		INSERT INTO outbox VALUES (2*i, 'order', 'k', 'T', to_jsonb(2*i));
		PERFORM pg_logical_emit_message(true, 'outbox', format('{"id":%%s,"aggregatetype":"order","aggregateid":"k","payload":%%s}', 2*i+1, 2*i+1));
	END LOOP; END $$`, pairs-1))
	w.DrainWithBinary(2 * pairs)

	next := 0
	w.EachRecord(func(r *kgo.Record) {
		if want := fmt.Sprint(next); world.Header(r, "id") != want || string(r.Value) != want {
			t.Fatalf("record %d has id %s and value %s", next, world.Header(r, "id"), r.Value)
		}
		next++
	})
	if next != 2*pairs {
		t.Errorf("%d records, want %d", next, 2*pairs)
	}
}
