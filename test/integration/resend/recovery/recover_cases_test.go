package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// produce publishes a record as a bridge would that has not written its checkpoint any more.
func produce(w *world.World, topic string, e world.Content, headers ...kgo.RecordHeader) {
	w.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...))
	if err != nil {
		w.T.Fatal(err)
	}
	defer client.Close()
	r := &kgo.Record{Topic: topic, Key: []byte(e.Key), Value: []byte(e.Value), Headers: append([]kgo.RecordHeader{{Key: "id", Value: []byte(e.ID)}}, headers...)}
	if err := client.ProduceSync(w.T.Context(), r).FirstErr(); err != nil {
		w.T.Fatal(err)
	}
}

// leaveOpen publishes an event in a transaction that nobody commits but the function that it returns.
func leaveOpen(w *world.World, transactionalID string, e world.Content) (commit func()) {
	w.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...), kgo.TransactionalID(transactionalID))
	if err != nil {
		w.T.Fatal(err)
	}
	w.T.Cleanup(client.Close)
	if err := client.BeginTransaction(); err != nil {
		w.T.Fatal(err)
	}
	r := &kgo.Record{Topic: w.Prefix + ".order", Key: []byte(e.Key), Value: []byte(e.Value), Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(e.ID)}}}
	if err := client.ProduceSync(w.T.Context(), r).FirstErr(); err != nil {
		w.T.Fatal(err)
	}
	return func() {
		if err := client.EndTransaction(w.T.Context(), kgo.TryCommit); err != nil {
			w.T.Error(err)
		}
	}
}

// What was published after the last checkpoint is not sent again, and neither is what is as young as that.
func TestRecoverFindsWhatIsPublished(t *testing.T) {
	w := world.New(t, world.Newest(t), nil)
	published := w.Order("k", "1")
	w.DrainAll()
	w.Postgres().AwaitNoWalsender()
	second, missing := w.Order("k", "2"), w.Order("k", "3")
	produce(w, w.Prefix+".order", second[0])
	produce(w, w.Prefix+".order", world.Content{ID: "of somebody else", Key: missing[0].Key})
	// After what somebody has not committed yet. What a bridge has left open that is gone does not count.
	finish := leaveOpen(w, "somebody", world.Content{ID: "open"})
	again := w.Order("k", "4")
	produce(w, w.Prefix+".order", again[0])
	leaveOpen(w, w.Kafka().TransactionalID(), missing[0])
	w.Postgres().DropOwnSlot()
	finishSoon := sync.OnceFunc(func() { time.AfterFunc(2*time.Second, finish) })
	r, err := w.Commands().Recovering(t.Context(), recovery.Run, func(o *recovery.Options) {
		say := o.Say
		o.Say = func(line string) {
			say(line)
			if strings.Contains(line, "waiting for an open transaction") {
				finishSoon()
			}
		}
	})
	if err != nil {
		t.Fatalf("recover: %v; it said %q", err, r.Said)
	}
	r.MustSend(t, missing)
	r.MustSay(t, "waiting for an open transaction in partition 0 of topic "+w.Prefix+".order")
	if r.Candidates < 3 || r.Candidates > 4 {
		t.Errorf("%d candidates", r.Candidates)
	}
	w.MustPublish("order", world.Concat(published, second, []world.Content{{ID: "of somebody else", Key: "k"}, {ID: "open"}}, again, missing))
}

// Wherever it is interrupted the next run does the rest, and nothing is sent twice.
func TestRecoverIsInterrupted(t *testing.T) {
	world.Parallel(t)
	pg := forgetfulPostgres(t, "18")
	for _, at := range []string{"a new slot starts", "checked ", "in no topic", "3 sent", "wrote the checkpoint", "dropped the lost slot", "created slot"} {
		t.Run(at, func(t *testing.T) {
			w := world.New(t, pg.DSN("postgres"), nil)
			w.Exec("CREATE TABLE filler (id int, filler text)")
			want := w.Order("k", "0")
			w.DrainAll()
			for i := range 7 {
				want = world.Concat(want, w.Order("k", fmt.Sprint(i+1)))
			}
			w.Postgres().LoseSlot()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			sent, meanwhile := 0, []world.Content(nil)
			_, err := w.Commands().Recovering(ctx, recovery.Run, func(o *recovery.Options) {
				o.DB = o.DB.Reopen(func(s *database.Settings) { // so that not all is sent at once
					s.Kafka.MaxBuffered = 4 << 10
					s.Kafka.MaxRecord = 1 << 10
				})
				say, note := o.Say, o.Sent
				o.Say = func(line string) {
					if strings.Contains(line, "a new slot starts") { // which sends this
						meanwhile = w.Order("k", `"meanwhile"`)
					}
					say(line)
					if strings.Contains(line, at) {
						cancel()
					}
				}
				o.Sent = func(s recovery.Sent) error {
					if sent++; at == "3 sent" && sent == 3 {
						cancel()
					}
					return note(s)
				}
			})
			if done := at == "created slot"; (err == nil) != done {
				t.Fatalf("it ended with %v", err)
			}
			between := w.Order("k", `"between"`)
			if at != "created slot" {
				r := w.Commands().Recover()
				if at == "wrote the checkpoint" || at == "dropped the lost slot" {
					r.MustSend(t, world.Concat(meanwhile, between))
				}
			}
			want = world.Concat(want, meanwhile, between, w.Order("k", `"late"`))
			w.DrainAll()
			w.MustPublish("order", want)
		})
	}
}

// A slot that is whole but ahead of its checkpoint stays: what it has skipped is published.
func TestRecoverWhatASlotHasSkipped(t *testing.T) {
	world.Parallel(t)
	for name, change := range map[string]string{
		"recreated": "SELECT pg_drop_replication_slot('SLOT'); SELECT pg_create_logical_replication_slot('SLOT', 'pgoutput')",
		"advanced":  "SELECT pg_replication_slot_advance('SLOT', pg_current_wal_lsn())",
	} {
		t.Run(name, func(t *testing.T) {
			w := world.New(t, world.Newest(t), nil)
			want := w.Order("k", "1")
			w.DrainAll()
			w.Postgres().AwaitNoWalsender()
			skipped := w.Order("k", "2")
			for statement := range strings.SplitSeq(strings.ReplaceAll(change, "SLOT", w.Prefix), "; ") {
				w.Exec(statement)
			}
			w.Exec(`SELECT pg_logical_emit_message(true, 'outbox', '{"id":"m","aggregatetype":"order","aggregateid":"k","payload":1}')`)
			ahead := w.Order("k", "3")
			before := w.Postgres().Confirmed()
			r := w.Commands().Recover()
			r.MustSend(t, skipped)
			r.MustSay(t, "ahead of the checkpoint", "keeps the slot", "1 row is left to the slot")
			if w.Postgres().Confirmed() != before {
				t.Error("the slot has moved")
			}
			w.DrainAll()
			w.MustPublish("order", world.Concat(want, skipped, []world.Content{{ID: "m", Key: "k", Value: "1"}}, ahead))
		})
	}
}

// Rows that were written while nobody published the table may lie before the checkpoint: every row is looked for.
func TestRecoverWhatAPublicationHasLeftOut(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	published := w.Order("k", "1")
	w.DrainAll()
	w.Exec("ALTER PUBLICATION walferry DROP TABLE outbox")
	missing := w.Order("k", "2")
	w.Exec("ALTER PUBLICATION walferry ADD TABLE outbox")
	w.MustStop(bridge.Gap, "walferry repair")
	r := w.Commands().Recover()
	r.MustSend(t, missing)
	r.MustSay(t, "every row is a candidate", "taken out of the publication", "from the beginning")
	late := w.Order("k", "3")
	w.DrainAll()
	w.MustPublish("order", world.Concat(published, missing, late))
}

// Ids of any type, also the same in two tables, payloads that are bytes, a column to order by, partitions.
func TestRecoverTablesOfAnyKind(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", func(c *config.Config) {
		world.Outboxes(4)(c)
		c.Databases[0].Outbox[0].OrderColumn = "at"
		c.Databases[0].Outbox[1].Topic = c.Databases[0].Slot + ".second"
	})
	w.Exec("CREATE TABLE outbox_0 (id bigint, at int, aggregatetype text, aggregateid bigint, type text, payload bytea)")
	w.Exec("CREATE TABLE outbox_1 (id bigint, aggregatetype text, aggregateid text, type text, payload text)")
	w.Exec("CREATE TABLE outbox_2 (id text, aggregatetype text, aggregateid text, type text, payload json)")
	w.Exec("CREATE TABLE outbox_3 (id uuid, n int, aggregatetype text, aggregateid text, type text, payload jsonb) PARTITION BY RANGE (n)")
	w.Exec("CREATE TABLE outbox_3_0 PARTITION OF outbox_3 FOR VALUES FROM (0) TO (10)")
	w.Exec("CREATE TABLE outbox_3_1 PARTITION OF outbox_3 FOR VALUES FROM (10) TO (20)")
	w.Setup()
	insert := func(from, to int) {
		for i := from; i < to; i++ {
			w.Exec(fmt.Sprintf("INSERT INTO outbox_0 VALUES (%d, %d, 'order', 7, NULL, '\\x00%02x')", i, 100-i, i))
			w.Exec(fmt.Sprintf("INSERT INTO outbox_1 VALUES (%d, 'order', '7', NULL, 'text %[1]d')", i))
			w.Exec(fmt.Sprintf("INSERT INTO outbox_2 VALUES ('id-%d', 'order', '8', 'T', '{\"a\" :%[1]d}')", i))
			w.Exec(fmt.Sprintf("INSERT INTO outbox_3 VALUES ('%s', %d, 'invoice', '9', 'T', NULL)", world.NumberedID(i), i))
		}
	}
	insert(5, 8)
	w.DrainAll()
	w.Postgres().AwaitNoWalsender()
	insert(8, 12)
	// What another table has published under this id is another event: in another topic, or of another key.
	w.Exec("INSERT INTO outbox_2 VALUES ('6', 'order', '8', 'T', '1')")
	w.Exec("INSERT INTO outbox_1 VALUES (7, 'order', '9', NULL, 'text 7')")
	w.Exec("INSERT INTO outbox_3 VALUES ($1, 5, 'order', '9', 'T', NULL)", world.NumberedID(6))
	w.Postgres().DropOwnSlot()
	r := w.Commands().Recover()
	if r.Report.Sent != 19 || !maps.Equal(r.Topics, map[string]int64{w.Prefix + ".order": 10, w.Prefix + ".second": 5, w.Prefix + ".invoice": 4}) {
		t.Errorf("sent %+v", r.Report)
	}
	r.MustSay(t, "public.outbox_0, ordered by the order column", "public.outbox_1, ordered by transaction ID")
	insert(12, 13)
	w.DrainAll()
	var got []world.Content
	for _, e := range w.Published("order") {
		if e.Key == "7" {
			got = append(got, e)
		}
	}
	var want []world.Content
	for _, i := range []int{5, 6, 7, 11, 10, 9, 8, 12} {
		want = append(want, world.Content{ID: fmt.Sprint(i), Key: "7", Value: fmt.Sprintf("\x00%c", i)})
	}
	world.MustEqual(t, "bytea, by its column", got, want)
	want = nil
	for i := 5; i < 13; i++ {
		want = append(want, world.Content{ID: fmt.Sprint(i), Key: "7", Value: fmt.Sprintf("text %d", i)})
	}
	got = slices.DeleteFunc(w.Published("second"), func(e world.Content) bool { return e.Key == "9" })
	world.MustEqual(t, "with another topic", got, want)
	want = nil
	for i := 5; i < 13; i++ {
		want = append(want, world.Content{ID: world.NumberedID(i), Key: "9", Tombstone: true})
	}
	w.MustPublish("invoice", want)
}

// With commit times the order is that of the commits, in a transaction that of its commands.
func TestRecoverInTheOrderOfCommits(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, "14", servers.PostgresOptions{Settings: map[string]string{"track_commit_timestamp": "on"}})
	w := world.New(t, pg.DSN("postgres"), nil)
	w.DrainAll()
	w.Postgres().AwaitNoWalsender()
	first := w.Postgres().Another()
	w.Postgres().On(first, "BEGIN", fmt.Sprintf(insertOrder, world.NumberedID(1), 1), "SAVEPOINT a", fmt.Sprintf(insertOrder, world.NumberedID(2), 2),
		"RELEASE a", fmt.Sprintf(insertOrder, world.NumberedID(3), 3))
	w.Exec(fmt.Sprintf(insertOrder, world.NumberedID(4), 4))
	w.Postgres().On(first, fmt.Sprintf(insertOrder, world.NumberedID(5), 5), "COMMIT")
	w.Exec(fmt.Sprintf(insertOrder, world.NumberedID(6), 6))
	var want []world.Content
	for _, i := range []int{4, 1, 2, 3, 5, 6} {
		want = append(want, world.Content{ID: world.NumberedID(i), Key: "k", Value: fmt.Sprint(i)})
	}
	w.Postgres().DropOwnSlot()
	r := w.Commands().Recover()
	r.MustSend(t, want)
	r.MustSay(t, "by the time of the commit")
	w.MustPublish("order", want)
}

// A row that can never be published stops it before anything is changed, unless it was moved away.
func TestRecoverHaltsBeforePoison(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
	w.Setup()
	w.Exec("INSERT INTO outbox VALUES ('moved', 'order', NULL, 'T', 'secret'), ('moved too', 'no/topic', 'k', 'T', 'secret')")
	for range 2 {
		w.MustStop(bridge.Poison, "walferry dlq show")
		world.Walferry(t, "dlq", "add", "--config", w.ConfigFile(""), w.Commands().PositionOfPoison()).Exit(0)
	}
	w.DrainAll()
	w.Exec("INSERT INTO outbox VALUES ('e7', 'order', NULL, 'T', 'secret'), ('other', 'no/topic', 'k', 'T', 'secret')")
	good := w.Order2("good")
	w.Postgres().DropOwnSlot()
	for _, dry := range []bool{true, false} {
		_, err := w.Commands().Recovering(t.Context(), recovery.Run, func(o *recovery.Options) { o.DryRun = dry })
		e := world.AsError(t, err)
		world.MustSay(t, e, bridge.Poison, "aggregateid: is NULL", "ctid '(", `id "e7"`, "(and 1 more)")
		if strings.Contains(e.Error(), "secret") {
			t.Errorf("it shows data: %v", e)
		}
	}
	if n := len(w.Records()); n != 0 {
		t.Errorf("%d records", n)
	}
	w.Exec("DELETE FROM outbox WHERE id IN ('e7', 'other')")
	r := w.Commands().Recover()
	r.MustSend(t, good)
	late := w.Order2("late")
	w.DrainAll()
	w.MustPublish("order", world.Concat(good, late))
}

// What publishes rows of the tables says which one the brokers refuse, although no position is known of it.
func TestRowThatTheBrokersRefuse(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	small := "2000"
	topic := w.Kafka().CreateTopic("order", 1, map[string]*string{"max.message.bytes": &small})
	w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', 'k', 'T', to_jsonb(string_agg(md5(n::text), '')) FROM generate_series(1, 200) n`) // which cannot be compressed
	// The error names the first row of a batch. Timing decides whether this row shares the batch, so it comes second.
	w.Insert("k", "1")
	stop := w.Postgres().ConfirmAll()
	where := w.Query("SELECT format('the row of public.outbox with tableoid %s and ctid ''(0,1)'', or one that shares its batch', 'outbox'::regclass::oid)")
	mustSay := func(err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), where) || !strings.Contains(err.Error(), topic) || !strings.Contains(err.Error(), "MESSAGE_TOO_LARGE") ||
			strings.Contains(err.Error(), "poison") {
			t.Errorf("it says %v, want %s, the topic and why, and no way out that there is not", err, where)
		}
	}
	_, err := reconcile.Run(t.Context(), reconcile.Options{DB: w.Open(), Repair: true, MaxRepair: 2, Dir: t.TempDir(), Timeout: world.Patience})
	mustSay(err)
	stop()
	_, err = replay.FromTable(t.Context(), replay.Options{DB: w.Open(), Target: replay.Target{InPlace: true}, Say: func(string) {}})
	mustSay(err)
	w.Postgres().DropOwnSlot()
	_, err = w.Commands().Recovering(t.Context(), recovery.Run, nil)
	mustSay(err)
}

// Where nothing could be proved, or nothing is lost, it refuses, and changes nothing.
func TestRecoverRefuses(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Order("k", "1")
	refused := func(what string, w *world.World, parts ...string) {
		t.Helper()
		_, err := w.Commands().Recovering(t.Context(), recovery.Run, nil)
		e, ok := errors.AsType[*bridge.Error](err)
		if !ok {
			t.Fatalf("%s: got %v, want a refusal", what, err)
		}
		for _, part := range parts {
			if !strings.Contains(e.Error(), part) {
				t.Errorf("%s: it does not say %q: %v", what, part, e)
			}
		}
	}
	refused("a whole slot", w, "nothing to recover", "walferry run")
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	refused("a slot in use", w, "is in use by pid", "stop that process")
	w.AwaitCaughtUp()
	r.Drain()
	w.Postgres().AwaitNoWalsender()
	w.Postgres().DropOwnSlot()
	other := *w
	other.Cfg = &config.Config{Databases: slices.Clone(w.Cfg.Databases), Kafka: w.Cfg.Kafka, Checkpoint: w.Cfg.Checkpoint, Delivery: w.Cfg.Delivery}
	other.Cfg.Databases[0].Name = "another"
	refused("no checkpoint", &other, "has no checkpoint another/", "walferry init --backfill")
	other.Cfg.Databases[0].Name = "shop"
	other.Cfg.Checkpoint.Topic = ""
	refused("without checkpoints", &other, "checkpoint.topic is empty")
	lock := w.Postgres().Another()
	w.Postgres().On(lock, "SELECT pg_advisory_lock(hashtextextended('walferry recover "+w.Prefix+"', 0))")
	refused("beside another", w, "another walferry recovers")
	w.Postgres().On(lock, "SELECT pg_advisory_unlock_all()")
	_, err := w.Commands().Recovering(t.Context(), setup.Backfill, nil)
	world.MustSay(t, world.AsError(t, err), bridge.Gap, "there is a checkpoint")
	w.Commands().Recover().MustSend(t, nil)
}

// The command says what it does, reports what it has sent, and ends with the exit codes of the others.
func TestRecoverCommand(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	first := w.Order("k", "1")
	w.DrainAll()
	w.Postgres().AwaitNoWalsender()
	want := world.Concat(w.Order("k", "2"), w.Order("k2", "3"))
	w.Postgres().DropOwnSlot()
	path, report := w.ConfigFile(""), filepath.Join(t.TempDir(), "report")
	world.MustExit(t, 67, []string{"run", "--config", path}, "walferry repair")
	slots := func() string {
		return w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE database = current_database()")
	}
	checkpointed := checkpointValue(w)
	stdout, _ := world.Walferry(t, "recover", "--dry-run", "--config", path).Exit(0)
	for _, part := range []string{"shop: slot ", "that the slot has not sent", "shop: found 2 rows in no topic"} {
		if !strings.Contains(stdout, part) {
			t.Errorf("a dry run does not say %q:\n%s", part, stdout)
		}
	}
	if slots() != "0" || checkpointValue(w) != checkpointed || len(w.Records()) != 1 {
		t.Error("a dry run has changed something")
	}
	stdout, _ = world.Walferry(t, "recover", "--config", path, "--report", report).Exit(0)
	for _, part := range []string{"created slot " + w.Prefix, "published 2 rows to topic " + w.Prefix + ".order", "start `walferry run --config " + path + "` now: it continues at "} {
		if !strings.Contains(stdout, part) {
			t.Errorf("it does not say %q:\n%s", part, stdout)
		}
	}
	lines, err := os.ReadFile(report)
	if err != nil {
		t.Fatal(err)
	}
	var ids []string
	for line := range strings.Lines(string(lines)) {
		var s recovery.Sent
		if err := json.Unmarshal([]byte(line), &s); err != nil || s.Topic != w.Prefix+".order" {
			t.Errorf("%q: %v", line, err)
		}
		ids = append(ids, s.ID)
	}
	slices.Sort(ids)
	if wanted := []string{want[0].ID, want[1].ID}; !slices.Equal(ids, sorted(wanted)) {
		t.Errorf("reported %q, want %q", ids, wanted)
	}
	world.MustExit(t, 1, []string{"recover", "--config", path}, "nothing to recover")
	w.DrainAll()
	if got := len(w.Records()); got != 3 {
		t.Errorf("%d records, want those of %v and %v", got, first, want)
	}
}

func sorted(s []string) []string { return slices.Sorted(slices.Values(s)) }

// checkpointValue is what a checkpoint says.
func checkpointValue(w *world.World) string {
	w.T.Helper()
	c, err := w.Open().ReadCheckpoint(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	return fmt.Sprintf("%+v", c)
}

// After a promotion that has lost WAL new transactions have the IDs of those that are lost, below those that the checkpoint knows.
func TestRecoverAfterAPromotionThatLosesWAL(t *testing.T) {
	world.Parallel(t)
	primary := world.OwnPostgres(t, "16", servers.PostgresOptions{})
	standby, err := primary.Standby(context.Background(), servers.StandbyOptions{Slot: world.PhysicalSlot})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := standby.Close(); err != nil {
			t.Error(err)
		}
	})
	w := world.New(t, world.Hosts(primary, standby), nil)
	published := w.Order("k", `"both have it"`)
	w.DrainAll()
	end := w.Postgres().WALEnd()
	world.Await(t, "the standby to have all", func() error {
		if n := w.Query("SELECT count(*)::text FROM pg_stat_replication WHERE replay_lsn >= $1::text::pg_lsn", end); n != "1" {
			return errors.New("it has not")
		}
		return nil
	})
	if err := standby.Stop("fast"); err != nil {
		t.Fatal(err)
	}
	last := w.Query("SELECT pg_current_xact_id()::text")
	r := w.Run("")
	world.Await(t, "the checkpoint to know of later transactions", func() error {
		published = world.Concat(published, w.Order("k", `"lost"`))
		c, err := w.Open().ReadCheckpoint(t.Context())
		if err != nil {
			return err
		}
		var xmin, after int
		if _, err := fmt.Sscan(strings.Split(c.Snapshot, ":")[0]+" "+last, &xmin, &after); err != nil {
			return err
		}
		if xmin < after+20 {
			return errors.New("it knows of " + c.Snapshot)
		}
		return nil
	})
	w.AwaitCaughtUp()
	r.Drain()
	if err := errors.Join(primary.Kill(), standby.Start(t.Context()), standby.Promote(t.Context())); err != nil {
		t.Fatal(err)
	}
	w.Postgres().Reconnect()
	missing := world.Concat(w.Order("k", `"new"`), w.Order("k", `"new"`))
	w.MustStop(bridge.Gap, "walferry repair")
	rec := w.Commands().Recover()
	rec.MustSend(t, missing)
	if said := strings.Join(rec.Said, "\n"); strings.Contains(said, "by the checkpoint at") {
		t.Errorf("it goes by a snapshot that is not true here:\n%s", said) // an index of minutes may have nothing better
	}
	late := w.Order("k", `"late"`)
	w.DrainAll()
	w.MustPublish("order", world.Concat(published, missing, late))
}

// init says aloud what it leaves out, and does not when it is asked to.
func TestBackfillCommand(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE TABLE outbox (id uuid DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload jsonb)")
	want := world.Concat(w.Order("k", "1"), w.Order("k", "2"))
	path, report := w.ConfigFile(""), filepath.Join(t.TempDir(), "report")
	stdout, _ := world.Walferry(t, "init", "--backfill", "--report", report, "--config", path).Exit(0)
	for _, part := range []string{`created publication "walferry"`, "created slot " + w.Prefix, "published 2 rows", "events of one key may change places"} {
		if !strings.Contains(stdout, part) {
			t.Errorf("it does not say %q:\n%s", part, stdout)
		}
	}
	if lines, err := os.ReadFile(report); err != nil || strings.Count(string(lines), "\n") != 2 {
		t.Errorf("the report is %q, %v", lines, err)
	}
	world.MustExit(t, 1, []string{"init", "--backfill", "--config", path}, "exists already", "walferry repair")
	want = world.Concat(want, w.Order("k", "3"))
	world.Walferry(t, "run", "--config", path, "--until-lsn", w.Postgres().WALEnd()).Exit(0)
	w.MustPublish("order", want)
}

// Rows that are deleted while they are recovered come in another order when they are read again: a DELETE overwrites the number of the
// command that wrote the row, also for a snapshot that still sees it.
func TestRecoverSendsTheRightRowsWhileOthersAreDeleted(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.DrainAll()
	w.Postgres().AwaitNoWalsender()
	w.Postgres().DropOwnSlot()
	want := w.Kafka().PublishMostOf100()
	deleted := false
	r, err := w.Commands().Recovering(t.Context(), recovery.Run, func(o *recovery.Options) {
		o.Progress = func(stage string, _, _ int64) {
			if stage == "records read" && !deleted {
				deleted = true
				w.Exec("DELETE FROM outbox WHERE id::int % 3 = 2")
			}
		}
	})
	if err != nil || !deleted {
		t.Fatalf("%v; rows were deleted meanwhile: %t", err, deleted)
	}
	slices.Sort(r.SentIDs)
	slices.Sort(want)
	if !slices.Equal(r.SentIDs, want) {
		t.Errorf("sent are %q, want %q", r.SentIDs, want)
	}
}
