package reconcile

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/testkit/world"
)

// deleteRecords deletes what a partition holds before an offset.
func deleteRecords(w *world.World, topic string, partition int32, before int64) {
	w.T.Helper()
	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: topic, Partition: partition, At: before})
	responses, err := w.Kafka().Admin().DeleteRecords(w.T.Context(), offsets)
	if err == nil {
		err = responses.Error()
	}
	if err != nil {
		w.T.Fatal(err)
	}
}

// published is a world whose rows 0 to 29 of one key are published but for 5, 12 and 25, and whose checkpoint knows the
// transaction IDs from before 10 and from before 20.
func published(t *testing.T, configs map[string]*string) (w *world.World, topic string) {
	t.Helper()
	w = world.New(t, world.Newest(t), nil)
	topic = w.Kafka().CreateTopic("order", 1, configs)
	w.Exec("ALTER TABLE outbox ALTER id TYPE text")
	p := w.Kafka().Publisher()
	for n := range 30 {
		if n == 10 || n == 20 {
			w.Kafka().IndexNow(n)
		}
		w.Exec("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ($1::int, 'order', 'k', 'T', to_jsonb($1::int))", n)
		if n != 5 && n != 12 && n != 25 {
			p.Append(p.Record(topic, fmt.Sprint(n), "k", fmt.Sprint(n)))
		}
	}
	p.Flush()
	w.Postgres().ConfirmAll()
	return w, topic
}

func TestReconcileDoesNotCallMissingWhatMayHaveExpired(t *testing.T) {
	w, topic := published(t, nil)
	check := func(when string, want []string, unknown int64) {
		t.Helper()
		r, report := w.Commands().Reconcile(false)
		if got := found(report); !slices.Equal(got, want) || r.Total.Unknown != unknown || r.Total.Missing != int64(len(want)) {
			t.Errorf("%s: %q and %d unknown, want %q and %d", when, got, r.Total.Unknown, want, unknown)
		}
	}
	check("nothing has expired", []string{"missing 12", "missing 25", "missing 5"}, 0)
	deleteRecords(w, topic, 0, 1)
	check("the first has expired", []string{"missing 12", "missing 25"}, 2) // 0, and 5 that nothing tells from it
	deleteRecords(w, topic, 0, 10)
	check("11 is the first", []string{"missing 25"}, 12) // up to 10, and 12
	w.Commands().Repairs(1)
	check("25 is repaired", nil, 12)
	deleteRecords(w, topic, 0, 27)
	check("only the repair is held", nil, 12) // it has recorded the rows that it found
	deleteRecords(w, topic, 0, 28)
	check("all have expired", nil, 12)
	if r := w.Commands().Reconciled(); r.Total.Recorded != 18 || r.Agree {
		t.Errorf("after all have expired: %+v", r)
	}
	if _, err := w.Kafka().Admin().DeleteTopics(t.Context(), topic); err != nil {
		t.Fatal(err)
	}
	world.Await(t, "the topic to be gone", func() error {
		if r := w.Commands().Reconciled(); r.Topics[0].Partitions > 0 {
			return errors.New("it is there")
		}
		return nil
	})
	if r := w.Commands().Reconciled(); r.Total.Missing != 30 || r.Agree {
		t.Errorf("without the topic: %+v", r)
	}
	w.Commands().Repairs(30)
	if r := w.Commands().Reconciled(); !r.Agree || r.Total.Records != 30 || r.Total.Missing+r.Total.OutOfOrder != 0 {
		t.Errorf("after all were repaired: %+v", r)
	}
}

// A row that was updated has the transaction ID of the update, as if it was new.
func TestReconcileDoesNotCallMissingARowThatWasUpdated(t *testing.T) {
	w, topic := published(t, nil)
	deleteRecords(w, topic, 0, 10)
	w.Postgres().Update("UPDATE outbox SET type = 'U' WHERE id = '3'")
	r, report := w.Commands().Reconcile(true)
	if len(report) != 0 || r.Total.Unknown != 13 || r.Total.Repaired != 0 || !strings.Contains(strings.Join(r.Hints, " "), "rows of table public.outbox were updated (1 time") {
		t.Errorf("%+v, %+v", r, report)
	}
	_, reset, _ := strings.Cut(strings.Join(r.Hints, " "), "are deleted: ")
	reset, _, ok := strings.Cut(reset, ")")
	if !ok {
		t.Fatalf("the hints are %q", r.Hints)
	}
	w.Exec("DELETE FROM outbox WHERE id = '3'")
	w.Exec(reset + ")")
	if r, report = w.Commands().Reconcile(false); !slices.Equal(found(report), []string{"missing 25"}) || r.Total.Unknown != 11 {
		t.Errorf("once it is deleted: %+v, %+v", r, report)
	}
}

func TestReconcileOfACompactedTopic(t *testing.T) {
	for _, policy := range []string{"compact", "compact,delete"} {
		w, _ := published(t, map[string]*string{"cleanup.policy": &policy})
		r, report := w.Commands().Reconcile(true)
		if !r.Agree || len(report) != 0 || r.Total.Superseded != 3 || r.Total.Unknown != 0 || r.Total.Repaired != 0 || !r.Topics[0].Compacted {
			t.Errorf("%+v", r)
		}
	}
}

// Not everything in a topic is an event's only record.
func TestReconcileOfRecordsOfEveryKind(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, reconcileEveryKind)
}

func reconcileEveryKind(t *testing.T, admin string) {
	w := world.New(t, admin, func(c *config.Config) { c.Databases[0].Outbox[0].Headers = map[string]string{"eventType": "type"} })
	topic := w.Kafka().CreateTopic("order", 1, nil)
	w.Exec("ALTER TABLE outbox ALTER id TYPE text, ALTER payload TYPE text, ALTER payload DROP NOT NULL, ALTER type DROP NOT NULL")
	insert := func(id, kind, eventType string, payload any) {
		t.Helper()
		w.Exec("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ($1, $2, 'k', nullif($3, ''), $4)", id, kind, eventType, payload)
	}
	p := w.Kafka().Publisher()
	typed := func(name string) kgo.RecordHeader { return kgo.RecordHeader{Key: "eventType", Value: []byte(name)} }
	replayed := kgo.RecordHeader{Key: "walferry-replay-id", Value: []byte("1")}
	repaired := kgo.RecordHeader{Key: "walferry-source", Value: []byte("table")}
	put := func(id, payload string, headers ...kgo.RecordHeader) {
		p.Append(p.Record(topic, id, "k", payload, headers...))
	}
	putTombstone := func(id string) {
		r := p.Record(topic, id, "k", "", typed("T"))
		r.Value = nil
		p.Append(r)
	}

	insert("plain", "order", "T", "1")
	put("plain", "1", typed("T"))
	insert("untyped", "order", "", "1")
	put("untyped", "1")
	insert("of another type", "order", "T", "1")
	put("of another type", "1", typed("U"))
	insert("of no type", "order", "T", "1")
	put("of no type", "1")
	insert("tombstone", "order", "T", nil)
	putTombstone("tombstone")
	insert("empty, not a tombstone", "order", "T", "")
	putTombstone("empty, not a tombstone")
	insert("tombstone, not empty", "order", "T", nil)
	put("tombstone, not empty", "", typed("T"))
	insert("of another key", "order", "T", "1")
	p.Append(p.Record(topic, "of another key", "l", "1", typed("T")))
	insert("as long", "order", "T", "12")
	put("as long", "13", typed("T"))
	insert("replayed", "order", "T", "1")
	put("replayed", "1", typed("T"))
	put("replayed", "1", typed("T"), replayed)
	put("replayed", "1", typed("T"), replayed)
	insert("only replayed", "order", "T", "1")
	put("only replayed", "1", typed("T"), replayed)
	insert("repaired", "order", "T", "1")
	put("repaired", "1", typed("T"), repaired)
	insert("twice", "order", "T", "1")
	put("twice", "1", typed("T"))
	put("twice", "1", typed("T"))
	put("twice", "1", typed("T"))
	put("without a row", "1", typed("T"))
	p.Append(&kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte("without an id")})
	insert("never", "order", "T", "1")
	insert("no topic", "with spaces", "T", "1")
	insert("too large", "order", "T", strings.Repeat("x", 2<<20))
	insert("dead", "order", "T", "1")
	p.Append(&kgo.Record{Topic: w.Kafka().DeadLetterTopic(), Key: []byte("a position"), Headers: []kgo.RecordHeader{
		{Key: "walferry-database", Value: []byte("shop")},
		{Key: "walferry-slot", Value: []byte(w.Prefix)},
		{Key: "walferry-where", Value: []byte("public.outbox")},
		{Key: "walferry-id", Value: []byte("dead")},
	}})
	insert("dead elsewhere", "order", "T", "1")
	p.Append(&kgo.Record{Topic: w.Kafka().DeadLetterTopic(), Key: []byte("a position"), Headers: []kgo.RecordHeader{
		{Key: "walferry-database", Value: []byte("shop")},
		{Key: "walferry-slot", Value: []byte("another")},
		{Key: "walferry-where", Value: []byte("public.outbox")},
		{Key: "walferry-id", Value: []byte("dead elsewhere")},
	}})
	p.Flush()
	countAnUpdate(w)
	w.Postgres().ConfirmAll()

	want := []string{
		"different as long", "different empty, not a tombstone", "different of another key", "different of another type", "different of no type",
		"different tombstone, not empty", "duplicated twice", "duplicated twice", "missing dead elsewhere", "missing never",
	}
	r, report := w.Commands().Reconcile(false)
	missed(t, found(report), want)
	c := r.Total
	if c.Replayed != 3 || c.Pruned != 1 || c.Foreign != 1 || c.Unpublishable != 3 || c.Unknown != 0 || c.OutOfOrder != 0 || c.Rows != 18 {
		t.Errorf("%+v", c)
	}
	w.Commands().Repairs(2)
	if _, report := w.Commands().Reconcile(false); len(report) != len(want)-2 {
		t.Errorf("after the repair: %+v", report)
	}
}

func TestReconcileReadsWhatIsCommitted(t *testing.T) {
	w := world.New(t, world.Newest(t), nil)
	topic := w.Kafka().CreateTopic("order", 1, nil)
	w.Exec("ALTER TABLE outbox ALTER id TYPE text")
	for n := range 3 {
		w.Exec("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ($1::int, 'order', 'k', 'T', '1')", n)
	}
	w.Postgres().ConfirmAll()
	client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...), kgo.TransactionalID(w.Prefix), kgo.TransactionTimeout(world.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	p := w.Kafka().Publisher()
	in := func(id string, end func()) {
		t.Helper()
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := client.ProduceSync(t.Context(), p.Record(topic, id, "k", "1")).FirstErr(); err != nil {
			t.Fatal(err)
		}
		end()
	}
	finish := func(how kgo.TransactionEndTry) func() {
		return func() {
			if err := client.EndTransaction(t.Context(), how); err != nil {
				t.Fatal(err)
			}
		}
	}
	in("0", finish(kgo.TryCommit))
	in("1", finish(kgo.TryAbort))
	in("2", func() {
		p.Append(p.Record(topic, "1", "k", "1")) // it is there, after a transaction that is open
		p.Flush()
		_, err := reconcile.Run(t.Context(), reconcile.Options{DB: w.Open(), Memory: 1 << 20, Timeout: 2 * time.Second})
		e, ok := errors.AsType[*bridge.Error](err)
		if !ok || !strings.Contains(err.Error(), "transaction has been open") || e.Class != bridge.Fatal {
			t.Errorf("behind an open transaction: %v", err)
		}
		time.AfterFunc(time.Second, finish(kgo.TryCommit))
		r, report := w.Commands().Reconcile(false)
		if len(report) != 0 || !r.Agree || r.Total.Records != 3 {
			t.Errorf("%+v, %+v", r, report)
		}
	})
}

func TestReconcileOfTwoTablesWithOrders(t *testing.T) {
	world.Parallel(t)
	pg := world.Newest(t)
	w := world.New(t, pg, func(c *config.Config) {
		db := &c.Databases[0]
		second := db.Outbox[0]
		second.Table, second.OrderColumn = "public.outbox2", "n"
		db.Outbox = append(db.Outbox, second)
		c.Kafka.PositionHeader = "" // so it is the column that says what the order is
	})
	topic := w.Kafka().CreateTopic("order", 2, nil)
	w.Exec("ALTER TABLE outbox ALTER id TYPE text; ALTER TABLE outbox2 ALTER id TYPE text, DROP n, ADD COLUMN n int")
	p := w.Kafka().Publisher()
	for i, n := range []int{0, 1, 3, 2, 4} {
		w.Exec("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ('a' || $1::int, 'order', 'k', 'T', '1')", n)
		w.Exec("INSERT INTO outbox2 (id, n, aggregatetype, aggregateid, type, payload) VALUES ('b' || $1::int, $1, 'order', 'k', 'T', '1')", i)
		for _, table := range []string{"a", "b"} {
			r := p.Record(topic, table+fmt.Sprint(n), "k", "1")
			r.Headers = r.Headers[:1]
			p.Append(r)
		}
	}
	p.Flush()
	w.Postgres().ConfirmAll()
	r, report := w.Commands().Reconcile(false)
	missed(t, found(report), []string{"out_of_order b2"})
	if c := r.Total; c.OrderUnknown != 5 || c.Rows != 10 || c.Missing != 0 || len(r.Tables) != 2 { // those of the first table
		t.Errorf("%+v", r)
	}
}

func TestReconcileNeedsATableAndItsSlot(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	said := ""
	run := func(edit func(*reconcile.Options)) error {
		o := reconcile.Options{DB: w.Open(), Memory: 1 << 20, Timeout: time.Second, Report: &bytes.Buffer{}, Say: func(s string) { said += s }}
		edit(&o)
		_, err := reconcile.Run(t.Context(), o)
		return err
	}
	for _, c := range []struct {
		name string
		edit func(*reconcile.Options)
		want string
	}{
		{"messages only", func(o *reconcile.Options) { o.DB.Database.Outbox = nil }, "no outbox table is configured"},
		{"no slot", func(o *reconcile.Options) {
			o.DB = o.DB.Reopen(func(s *database.Settings) { s.Database.Slot = "absent" })
		}, "the slot does not exist"},
		{"no bridge", func(o *reconcile.Options) { w.Postgres().WALEnd() }, "nobody reads it (hint: start `walferry run`"},
		{"no table", func(o *reconcile.Options) {
			w.Postgres().ConfirmAll()
			o.Timeout = world.Patience
			o.DB.Database.Outbox = []config.Outbox{{Table: "public.absent", Routing: o.DB.Database.Outbox[0].Routing}}
		}, `table "public"."absent" does not exist`},
	} {
		if err := run(c.edit); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want an error with %q", c.name, err, c.want)
		} else {
			t.Logf("%s: %v", c.name, err)
		}
	}
	if want := "nobody reads slot"; strings.Count(said, want) != 1 {
		t.Errorf("it said %q, want %q once, without a bridge", said, want)
	}
}

// What a bridge repeats after it was killed are duplicates, in their order, and no defects.
func TestReconcileOfABridgeThatIsKilled(t *testing.T) {
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := world.New(t, world.Newest(t), func(c *config.Config) { c.Delivery = delivery })
			load := w.StartLoad(world.NewSeed(t))
			file := w.ConfigFile("")
			for range 5 {
				c := world.Walferry(t, "run", "--config", file)
				load.More(100)
				_ = c.Cmd.Process.Kill()
				<-c.Done
			}
			world.Walferry(t, "run", "--config", file)
			r, report := w.Commands().Reconcile(false)
			c := r.Total
			t.Logf("%d rows, %d duplicates", c.Rows, c.Duplicated)
			if !r.Agree || c.Missing+c.Different+c.OutOfOrder+c.Unknown+c.OrderUnknown != 0 || c.Duplicated != int64(len(report)) ||
				delivery == world.ExactlyOnce && c.Duplicated != 0 {
				t.Errorf("%+v: %+v", r, report)
			}
		})
	}
}
