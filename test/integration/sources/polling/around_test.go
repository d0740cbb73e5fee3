package polling

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// pruneUntil prunes until the table has these payloads. While another test has a transaction open, recent rows stay.
func (w *world) pruneUntil(want string) {
	w.T.Helper()
	w.pruneTable("outbox", want)
}

func (w *world) pruneTable(table, want string) {
	w.T.Helper()
	left := "SELECT string_agg(left(payload::text, 2), ' ' ORDER BY seq) FROM " + table
	site.Await(w.T, "prune", func() error {
		out := w.Do(0, "prune --keep 1ms")
		unsent := strings.Contains(out, "polling has not sent") && w.Query(left) != want // an event arrives before its progress is stored
		if unsent || strings.Contains(out, "until the next run") {
			return fmt.Errorf("it has left %q, want %q: %s", w.Query(left), want, out)
		}
		return nil
	})
	if got := w.Query(left); got != want {
		w.T.Fatalf("prune has left %q, want %q", got, want)
	}
}

func (w *world) deleteTopic() {
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(w.T)...), kgo.MetadataMinAge(100e6))
	w.Check(err)
	defer client.Close()
	admin := kadm.NewClient(client)
	_, err = admin.DeleteTopic(w.T.Context(), w.Name)
	w.Check(err)
	site.Await(w.T, "the broker to learn it from the controller", func() error {
		topics, err := admin.ListTopics(w.T.Context())
		if topics.Has(w.Name) {
			return os.ErrExist
		}
		return err
	})
}

const tooLarge = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'large', 'placed', to_json(repeat('x', 2000)));"

func TestCommandsWithoutLogicalWAL(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
	for _, way := range ways[:4] {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			commandsWork(toKafka(site.On(t, pg)), way)
		})
	}
}

func commandsWork(w *world, way way) {
	w.setUp("on_poison: dead_letter, "+way.keys).edit(`kafka: \{`, "kafka: {max_record: 1KiB, ")
	w.Exec(insert(1, 2))
	w.Do(1, "reconcile --timeout 300ms", "nobody polls it")
	poller := w.run()
	w.Do(0, "reconcile", "tables and topics agree")
	w.Exec(tooLarge)
	w.Do(68, "reconcile", "1 row is an open dead letter")
	w.Do(0, "find "+w.Query("SELECT id FROM outbox WHERE payload::text = '1'"), "delivered")
	w.Do(0, "replay --from-table --topic-prefix again.", "replayed 2 rows")
	poller.Stop()

	// What the broker has lost is not pruned before it is repaired.
	w.deleteTopic()
	w.Do(68, "reconcile", "publishes the missing events")
	w.Exec(insert(3))
	w.pruneUntil(`1 2 "x 3`)
	poller = w.run()
	w.Do(68, "reconcile --repair", "2 rows are published now")
	poller.Stop()
	w.Exec(insert(4))
	w.pruneUntil(`"x 4`)
}

func TestRowsOfAnEarlierRelayAreLeftAlone(t *testing.T) {
	t.Parallel()
	w := toKafka(apart(t)).setUp(byStatus.keys)
	w.Exec(insert(1, 2, 3) + "UPDATE outbox SET status = (ARRAY['sent', 'failed', 'pending'])[payload::text::int]")
	w.run()
	w.Do(0, "reconcile --repair", "2 rows were left alone by polling")
	w.Exec(insert(4))
	w.expect("3 4")
	w.Do(0, "settle --assume-delivered")
	w.pruneUntil("2")
}

func TestRowsThatInitHasSkippedAreNotPruned(t *testing.T) {
	t.Parallel()
	w := toKafka(apart(t)).setUp(bySnapshot.keys)
	w.Do(0, "drop --yes")
	w.Exec(insert(1))
	w.Do(0, "init --no-backfill")
	poller := w.run()
	w.Exec(insert(2))
	w.expect("2")
	poller.Stop()
	w.pruneUntil("1")

	w.Do(0, "switch-to-wal")
	w.toWAL()
	w.run()
	w.Exec(insert(3))
	w.pruneUntil("1")
	w.Do(0, "reconcile --repair", "1 row is published now")
	w.expect("2 3 1")
	w.pruneUntil("")
}

func TestConfigNewFitsTablesAsPeopleHaveThem(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ columns, flags, sent, says, marked string }{
		"default":   {"id serial PRIMARY KEY, topic text DEFAULT 't', payload json, status text DEFAULT 'pending'", "", "'sent'", "the column's default", "status = 'sent'"},
		"number":    {"id bigint DEFAULT random() * 1e15, payload text, status smallint DEFAULT 0", "", "1", `becomes "1", which is a guess`, "status = 1"},
		"flags":     {"id bigserial, payload text, status smallint", "--pending NULL,3 --sent 2", "2", "as --pending says", "status = 2"},
		"enum":      {"id bigserial, payload text, status step DEFAULT 'NEW', sent_at timestamptz", "", "'DONE'", `"FAILED" are never published`, "status = 'DONE'"},
		"boolean":   {"id bigserial, payload jsonb, published boolean NOT NULL DEFAULT false", "", "true", "published is false or NULL", "published"},
		"timestamp": {"id bigserial, payload jsonb, processed_at timestamp", "", "now()", "processed_at is NULL", "processed_at IS NOT NULL"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := toFile(site.New(t))
			column := strings.Fields(c.marked)[0]
			w.Exec("CREATE TYPE step AS ENUM ('NEW', 'FAILED', 'DONE'); CREATE TABLE events (" + c.columns + ", created_at timestamptz DEFAULT now());" +
				"INSERT INTO events (payload, " + column + ") VALUES ('1', " + c.sent + "); INSERT INTO events (payload) VALUES ('2')")
			w.Do(0, "config new --source poll --table events --dsn "+w.DSN+" "+c.flags, c.says)
			w.edit(`(?s)kafka:.*`, w.sink+"\nadmin: {listen: '$${SITE_ADMIN}'}\n")
			w.Do(0, "init")
			w.run()
			w.AwaitQuery("2", "SELECT count(*) FROM events WHERE "+c.marked)
			w.expect("2")
		})
	}
}

func TestConfigNewDoesNotGuessWhatIsPending(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Exec("CREATE TABLE numbers (id bigint, payload text, status smallint); INSERT INTO numbers VALUES (1, '', 1), (2, '', 2); CREATE TABLE plain (id bigint, payload text)")
	command := "config new --source poll --dsn " + s.DSN + " --table "
	s.Do(1, command+"numbers", "has no default", `It has "1" "2"`)
	s.Do(1, command+"numbers --pending 1", "say which with --sent")
	s.Do(1, command+"numbers --progress-column state", `no column "state"`)
	s.Do(1, command+"plain", "--progress delete")
	s.Do(64, "config new --pending 0", "need --source poll")
	s.Do(0, command+"plain --progress delete", "every row is published, and then deleted")
}
