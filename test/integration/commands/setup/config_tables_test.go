package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/world"
)

// configNew starts `walferry config new` for a table of the world, and returns the path of its file.
func configNew(w *world.World, table string, flags ...string) (*world.Command, string) {
	w.T.Helper()
	path := filepath.Join(w.T.TempDir(), "walferry.yaml")
	args := []string{"config", "new", "--config", path, "--dsn", w.DSN() + "&password=s3cret", "--brokers", strings.Join(w.Cfg.Kafka.Brokers, ","), "--table", table}
	return world.Walferry(w.T, append(args, flags...)...), path
}

// describeRecord prints a record without its position, and without the world's prefix in its topic.
func describeRecord(w *world.World, r *kgo.Record) string {
	var headers []string
	for _, h := range r.Headers {
		if h.Key != "walferry-position" {
			headers = append(headers, h.Key+"="+string(h.Value))
		}
	}
	slices.Sort(headers)
	return fmt.Sprintf("%s key=%s %s %s", strings.TrimPrefix(r.Topic, w.Prefix+"."), r.Key, headers, r.Value)
}

// For the tables that people have, config new, init and run give the record that the table means.
func TestConfigNewForCommonTables(t *testing.T) {
	const trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	for name, c := range map[string]struct {
		table, columns string
		before         string // SQL before config new
		flags          []string
		lacks          string // what the first config new fails with; its hint is run
		row, record    string
		says           string
	}{
		"large object": {
			table: "outbox", columns: "id int, aggregatetype text, aggregateid text NOT NULL, type text, payload oid", lacks: "has the type oid",
			row: "1, 'order', 'k', 'T', 'p'", record: "outbox.event.order key=k [eventType=T id=1] p",
		},
		"columns for topic, key and headers win": {
			table: "outbox", columns: "id int, aggregate_type text, aggregate_id text, topic text, message_key text, payload text, headers jsonb",
			row: `1, 'order', 'a', 'orders', 'k', 'p', '{"h": "v"}'`, record: "orders key=k [h=v id=1] p", says: "not published  aggregate_id, aggregate_type\n",
		},
		"Eventuate Tram": {
			table: "message", columns: "id varchar PRIMARY KEY, destination text, headers text, payload text, published smallint, message_partition smallint, creation_time bigint",
			row:    `'m', 'shop.Order', '{"PARTITION_ID":"42","event-type":"Placed"}', 'p', 0, 7`,
			record: "shop.Order key= [PARTITION_ID=42 event-type=Placed id=m] p", says: "Records without a key have no order",
		},
		"Eventuate Tram with ids from the database": {
			table: "message", columns: "dbid bigserial PRIMARY KEY, id varchar, destination text, headers text, payload text, published smallint",
			row: `7, '', 'shop.Order', '{}', 'p', 0`, record: "shop.Order key= [id=7] p",
		},
		"Quarkus": {
			table: "outboxevent", columns: "id int, aggregatetype varchar, aggregateid varchar, type varchar, timestamp timestamp, payload varchar, tracingspancontext varchar",
			row: `1, 'order', 'k', 'T', now(), 'p', E'#Mon\ntraceparent=` + trace + `\n'`, record: "outbox.event.order key=k [eventType=T id=1 traceparent=" + trace + "] p",
		},
		"id that is counted for each aggregate": {
			table: "outbox", columns: "aggregate_id text, id int, event_id text, topic text, payload text, PRIMARY KEY (aggregate_id, id)",
			row: "'k', 1, 'e', 'orders', 'p'", record: "orders key=k [id=e] p",
		},
		"key that may be NULL": {
			table: "outbox", columns: "id int, topic text NOT NULL, key text, payload bytea",
			row: "1, 'orders', NULL, 'p'", record: "orders key= [id=1] p", says: "allow_null_key",
		},
		"only a payload": {
			table: "local_message", columns: "id bigserial, payload text, status text, created_at timestamptz",
			row: "1, 'p'", record: "local_message key= [id=1] p", says: "--backfill --where",
		},
		"topic by flag": {
			table: "local_message", columns: "id bigint, payload text, region text", flags: []string{"--topic", "mail.{region}"},
			row: "1, 'p', 'eu'", record: "mail.eu key= [id=1] p",
		},
		"no id": {
			table: "outbox", columns: "event_type text, payload text, status text, created_at timestamp", lacks: "ADD COLUMN id",
			row: "'Placed', 'p', NULL, NULL, '" + world.NumberedID(1) + "'", record: "outbox.event.Placed key= [eventType=Placed id=" + world.NumberedID(1) + "] p",
		},
		"Spring Modulith": {
			table: "event_publication", columns: "id int, listener_id text, event_type text, serialized_event text, publication_date timestamptz, completion_date timestamptz",
			row: "1, 'l', 'shop.Order$Placed', 'p'", record: "event_publication key= [eventType=shop.Order$Placed id=1] p", says: "a row for each listener",
		},
		"MassTransit": {
			table: "OutboxMessage", columns: `"SequenceNumber" bigserial PRIMARY KEY, "MessageId" text, "MessageType" text, "Body" text, "Headers" text, "DestinationAddress" text`,
			row:    `7, 'm', 'urn:message:Shop:OrderPlaced', 'p', '{"h":"v"}', 'rabbitmq://localhost/x'`,
			record: "OutboxMessage key= [eventType=urn:message:Shop:OrderPlaced h=v id=m] p", says: "its envelope",
		},
		"CAP": {
			table: "published", columns: `"Id" bigint, "Version" varchar, "Name" varchar, "Content" text, "Retries" int, "Added" timestamp, "ExpiresAt" timestamp, "StatusName" varchar`,
			row: `1, 'v1', 'shop.placed', '{"Headers":{},"Value":1}'`, record: `shop.placed key= [id=1] {"Headers":{},"Value":1}`, says: "its wrapper",
		},
		"Watermill": {
			table: "watermill_orders", columns: `"offset" bigserial, uuid varchar, payload json, metadata json, transaction_id xid8`,
			row: `1, 'u', '2', '{"h":"v"}'`, record: "orders key= [h=v id=u] 2", says: "forwarder",
		},
		"empty headers among objects": {
			table: "events", columns: "id int, headers text, payload text", before: `INSERT INTO events VALUES (1, '[]'), (2, ''), (3, '{"a":"b"}')`,
			row: `4, '{"h":"v"}', 'p'`, record: "events key= [h=v id=4] p",
		},
		"empty headers alone": {
			table: "events", columns: "id int, headers text, payload text", before: "INSERT INTO events VALUES (1, '[]')",
			row: `2, '["h"]', 'p'`, record: "events key= [id=2] p", says: "does not hold JSON objects",
		},
		"rows that contradict the names": {
			table: "events", columns: `"${No}" int PRIMARY KEY, type text, headers text, doc jsonb`, before: "INSERT INTO events VALUES (0, 'Shop.Placed, s3cret', 's3cret=1')",
			row: "1, 'Shop.Placed, Shop', 'a=1', '2'", record: "events key= [eventType=Shop.Placed, Shop id=1] 2", says: "does not hold JSON objects",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := world.Bare(t, world.Newest(t), "", nil)
			t.Cleanup(func() { w.Postgres().DropSlot(w.Prefix + "_retain") })
			w.Exec(fmt.Sprintf("CREATE TABLE %q (%s); %s", c.table, c.columns, c.before))
			if c.lacks != "" {
				first, path := configNew(w, c.table)
				_, stderr := first.Exit(1)
				if _, err := os.Stat(path); err == nil || !strings.Contains(stderr, c.lacks) {
					t.Fatalf("config new has written a file, or does not say %q: %s", c.lacks, stderr)
				}
				_, hint, _ := strings.Cut(stderr, "(hint: ")
				w.Exec(hint)
			}
			create, path := configNew(w, c.table, c.flags...)
			if _, stderr := create.Exit(0); !strings.Contains(stderr, c.says) || strings.Contains(stderr, "s3cret") {
				t.Errorf("config new does not say %q, or prints a secret: %s", c.says, stderr)
			}
			world.ReplaceInFile(t, path, "slot: walferry_", "slot: ") // the world drops the slot with its own name
			world.ReplaceInFile(t, path, "127.0.0.1:9400", world.FreeAddr(t))
			world.ReplaceInFile(t, path, `topic: "`, `topic: "`+w.Prefix+".")
			if text, _ := os.ReadFile(path); !strings.Contains(string(text), `topic: "`) {
				world.ReplaceInFile(t, path, "topic: ", "topic: "+w.Prefix+".")
			}
			if stdout, _ := world.Walferry(t, "init", "--no-backfill", "--config", path).Exit(0); strings.Contains(stdout, "warning: table") {
				t.Errorf("init says %s", stdout)
			}
			w.Exec(fmt.Sprintf("INSERT INTO %q VALUES (%s)", c.table, c.row))
			world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "--exit-on-poison", "--config", path).Exit(0)
			var got []string
			w.EachRecord(func(r *kgo.Record) { got = append(got, describeRecord(w, r)) })
			if !slices.Equal(got, []string{c.record}) {
				t.Errorf("got %q, want %q", got, c.record)
			}
		})
	}
}

// A framework does not retry the rows that polling has marked or deleted.
func TestConfigNewDoesNotPollWorkQueues(t *testing.T) {
	const (
		modulith = "id uuid PRIMARY KEY, listener_id text, event_type text, serialized_event text, publication_date timestamptz, completion_date timestamptz"
		similar  = `"Id" bigint PRIMARY KEY, "Name" varchar, "Content" text, "StatusName" varchar`
		ofCAP    = similar + `, "Version" varchar, "Retries" int, "Added" timestamp, "ExpiresAt" timestamp`
		byStatus = "--pending Scheduled --sent Succeeded"
	)
	for name, c := range map[string]struct {
		columns, flags string
		workQueue      bool
	}{
		"Spring Modulith":           {modulith, "", true},
		"Spring Modulith, deleting": {modulith, "--progress delete", true},
		"Spring Modulith 2":         {modulith + ", status text, completion_attempts int", "--pending PUBLISHED --sent COMPLETED", true},
		"published by CAP":          {ofCAP, byStatus, true},
		"received by CAP":           {ofCAP + `, "Group" varchar`, byStatus, true},
		"ordinary completion_date":  {"id bigserial PRIMARY KEY, serialized_event text, completion_date timestamptz", "", false},
		"ordinary StatusName":       {similar, byStatus, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := world.Bare(t, world.Newest(t), "", nil)
			w.Exec("CREATE TABLE events (" + c.columns + ")")
			command, _ := configNew(w, "events")
			_, stderr := command.Exit(0)
			suggestsOutbox := strings.Contains(stderr, "without --table")
			suggestsPolling := strings.Contains(stderr, "--source poll")
			if suggestsOutbox != c.workQueue || suggestsPolling == c.workQueue {
				t.Errorf("got %s, want another table suggested for a work queue, and otherwise polling", stderr)
			}

			command, path := configNew(w, "events", strings.Fields("--source poll "+c.flags)...)
			if !c.workQueue {
				command.Exit(0)
				return
			}
			_, stderr = command.Exit(1)
			if _, err := os.Stat(path); err == nil || !strings.Contains(stderr, "without --table") {
				t.Errorf("config new has written a file, or does not say what works: %s", stderr)
			}
		})
	}
}

func TestConfigNewNamesSimilarTables(t *testing.T) {
	w := world.Bare(t, world.Oldest(t), "", nil)
	w.Exec(`CREATE TABLE "OutboxEvent" (id int, a text, b text); CREATE SCHEMA acme; CREATE TABLE acme.outbox_events (id int, payload text); CREATE TABLE orders ()`)
	command, _ := configNew(w, "outboxevent")
	want := "database " + w.Prefix + `: table "public"."outboxevent" does not exist (hint: did you mean --table public.OutboxEvent or --table acme.outbox_events?)`
	if _, stderr := command.Exit(1); !strings.Contains(stderr, want) {
		t.Errorf("got %s, want %s", stderr, want)
	}
	command, _ = configNew(w, "*.outbox_events")
	command.Exit(0)
	command, path := configNew(w, "OutboxEvent")
	_, stderr := command.Exit(78)
	if _, err := os.Stat(path); err != nil || !strings.Contains(stderr, "name it in columns.payload") {
		t.Errorf("without a payload: %v, %s", err, stderr)
	}
}
