package polling

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// withStatus returns a statement that writes an event of the key k. status is an SQL expression.
func withStatus(payload int, status string) string {
	return fmt.Sprintf(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload, status)
		VALUES ('order', 'k', 'placed', '%d', %s);`, payload, status)
}

// mixStatuses writes four rows, of which polling publishes the second. An earlier relay has marked
// the first, the third is cancelled, and the fourth has no status.
func (w *world) mixStatuses() {
	w.T.Helper()
	w.Exec("ALTER TABLE outbox ALTER status DROP NOT NULL")
	w.Exec(withStatus(1, "'sent'") + insert(2) + withStatus(3, "'cancelled'") + withStatus(4, "NULL"))
	w.pollAll()
	w.expect("2")
}

// pollAll runs a poller until no row is pending.
func (w *world) pollAll() {
	w.T.Helper()
	poller := w.run()
	w.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE status = 'pending'")
	poller.Stop()
}

func (w *world) idOf(payload int) string {
	return w.Query("SELECT id::text FROM outbox WHERE payload::text = $1", fmt.Sprint(payload))
}

// expectCopies compares the payloads in the topic with the prefix "again.".
func (w *world) expectCopies(want string) {
	w.T.Helper()
	copies := newWorld(w.Site, brokers.KafkaTopic(w.Site, "again."+w.Name), "")
	copies.expect(want)
}

// expectAllPrinted checks that a replay prints the four rows of mixStatuses.
func (w *world) expectAllPrinted() {
	w.T.Helper()
	w.Do(0, "replay --from-table --to stdout", `"value":"1"`, `"value":"2"`, `"value":"3"`, `"value":"4"`)
	w.Do(0, "replay --to stdout --id "+w.idOf(3), `"value":"3"`)
}

const twoLeftOut = "2 events are left out, because their rows have a status that is neither pending nor sent"

func TestAReplayLeavesOutRowsOfAnotherStatus(t *testing.T) {
	t.Parallel()
	w := toKafka(site.New(t)).setUp(byStatus.keys)
	w.mixStatuses()

	w.Do(0, "replay --key k --in-place --dry-run", "would replay 2 rows", twoLeftOut)
	w.Do(0, "replay --key k --in-place", "replayed 2 rows", twoLeftOut)
	w.expect("2 1 2")
	w.Do(0, "replay --from-table --topic-prefix again. --json", twoLeftOut)
	w.expectCopies("1 2")

	w.expectAllPrinted()
	w.Do(0, "find --json "+w.idOf(3), `"left out"`)

	// A row that is made pending is an event like any other.
	w.Exec("UPDATE outbox SET status = 'pending' WHERE status = 'cancelled'")
	w.pollAll()
	w.Do(0, "replay --in-place --id "+w.idOf(3), "replayed 1 row")
	w.expect("2 1 2 3 3")
}

func TestASelectionOfOnlyRowsOfAnotherStatusFails(t *testing.T) {
	t.Parallel()
	w := toKafka(site.New(t)).setUp(byStatus.keys)
	w.mixStatuses()
	w.Exec("UPDATE outbox SET aggregateid = 'other' WHERE status = 'cancelled'")

	for _, selection := range []string{"--key other", "--id " + w.idOf(3), "--id " + w.idOf(4)} {
		for _, target := range []string{"--in-place", "--in-place --dry-run", "--topic-prefix again."} {
			w.Do(1, "replay "+selection+" "+target, "nothing was replayed", "neither pending nor sent", "--to stdout")
		}
	}

	w.Do(0, "replay --in-place --id "+w.idOf(2)+" --id "+w.idOf(3), "replayed 1 row", "1 event is left out")
	w.expect("2 2")
}

func TestAReplayLeavesOutRowsThatPollingDoesNotDelete(t *testing.T) {
	t.Parallel()
	w := toKafka(site.New(t)).setUp(byStatus.keys)
	w.Do(0, "drop --yes")
	w.setUp("order_column: seq, progress: {by: delete, column: status, pending: [pending]}")
	w.Exec(withStatus(1, "'cancelled'") + insert(2))

	w.Do(0, "replay --from-table --in-place", "replayed 1 row", "1 event is left out")
	w.expect("2")
}

// The status of a row and progress.where need nothing that walferry has stored.
func TestAReplayWithoutEvidenceLeavesOutRowsThatAreNotToBeSent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		damage func(*world)
		says   string
	}{
		"no progress": {damage: func(w *world) { w.Exec("DELETE FROM walferry_poll.pollers") }},
		"no dead letters": {
			damage: func(w *world) { w.Exec("DROP TABLE walferry_state.dead_letters") },
			says:   "dead letters are replayed too",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := toKafka(site.New(t))
			w.sink = "kafka: {brokers: '" + w.Broker.Address() + "', topics: {partitions: 1}}\nstate: {store: postgres}"
			w.setUp(`order_column: seq, progress: {by: status, where: "payload::text <> '5'"}`)
			w.mixStatuses()
			w.Exec(insert(5))
			c.damage(w)

			w.Do(0, "replay --from-table --topic-prefix again.", "replayed 2 rows", twoLeftOut, "1 event is left to polling", c.says)
			w.expectCopies("1 2")
		})
	}
}

func TestAReplayAfterASwitchLeavesOutRowsOfAnotherStatus(t *testing.T) {
	t.Parallel()
	w := toKafka(apart(t)).setUp(byStatus.keys)
	w.mixStatuses()
	w.Exec(insert(5))
	w.Do(0, "switch-to-wal", "published the last 1 row")
	w.toWAL()
	bridge := w.run()

	// The status of a new row means nothing any more.
	w.Exec(withStatus(6, "'cancelled'"))
	w.expect("2 5 6")
	w.Do(0, "reconcile --repair", "3 rows were left alone by polling")
	w.Do(0, "replay --from-table --topic-prefix again.", "replayed 4 rows", twoLeftOut)
	w.expectCopies("1 2 5 6")
	w.Do(1, "replay --in-place --id "+w.idOf(3), "neither pending nor sent", "insert a copy")
	w.expectAllPrinted()

	w.AwaitDo(0, "prune --keep 1ms --dry-run", "kept 3 old rows that walferry has left out", "insert copies")
	w.Do(0, "settle --assume-delivered")
	w.Do(0, "replay --from-table --in-place", "replayed 4 rows", twoLeftOut)
	w.expect("2 5 6 1 2 5 6")

	bridge.Stop()
	w.AwaitQuery("false", "SELECT active FROM pg_replication_slots")
	w.Exec("SELECT pg_drop_replication_slot('walferry_shop')")
	w.Exec(insert(7))
	w.Do(0, "recover", "published 1 row")
	w.expect("2 5 6 1 2 5 6 7")
}

// So many rows are listed by their transactions, which the rows of both kinds share here.
func TestASwitchTellsRowsOfAnotherStatusFromManyOfAnEarlierRelay(t *testing.T) {
	t.Parallel()
	w := toKafka(apart(t)).setUp(byStatus.keys)
	w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload, status)
		SELECT 'order', 'k', 'placed', to_json(n), CASE WHEN n <= 2 THEN 'cancelled' ELSE 'sent' END
		FROM generate_series(1, 20003) n`)
	w.Do(0, "switch-to-wal", "known only by their transactions")
	w.toWAL()

	w.Do(0, "replay --from-table --in-place --dry-run", "would replay 20,001 rows", twoLeftOut)
}

func TestASwitchWarnsOfTooManyRowsOfAnotherStatus(t *testing.T) {
	t.Parallel()
	w := toKafka(apart(t)).setUp(byStatus.keys)
	w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload, status)
		SELECT 'order', 'k', 'placed', to_json(n), 'cancelled' FROM generate_series(1, 20002) n`)

	w.Do(0, "switch-to-wal", "a replay from the table would publish 2 of them")
	w.toWAL()
	w.Do(0, "replay --from-table --in-place --dry-run", "would replay 2 rows")
}

func TestAReplayPublishesRowsThatInitHasLeftOut(t *testing.T) {
	t.Parallel()
	for name, choose := range map[string]func(*world){"polling": func(*world) {}, "WAL": (*world).toWAL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := toKafka(apart(t)).setUp(bySnapshot.keys)
			w.Do(0, "drop --yes")
			w.Exec(insert(1))
			choose(w)
			w.Do(0, "init --no-backfill")
			w.Do(0, "find "+w.idOf(1), "left out")

			w.Do(0, "replay --from-table --in-place", "replayed 1 row")
			w.expect("1")
		})
	}
}

func TestARepairPublishesNoRowOfAnotherStatus(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"repair --yes", "reconcile --repair"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			w := toKafka(apart(t)).setUp(byStatus.keys)
			w.mixStatuses()
			w.deleteTopic()
			w.run()

			w.Start(strings.Fields(command)...).Wait()
			if got := w.values(); !slices.Equal(got, []string{"2"}) {
				t.Errorf("got the events %q, want 2", got)
			}
		})
	}
}

// createCompactedTopic creates the topic of toKafka.
func (w *world) createCompactedTopic() {
	w.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(w.T)...))
	w.Check(err)
	defer client.Close()

	compacted := map[string]*string{"cleanup.policy": new("compact")}
	_, err = kadm.NewClient(client).CreateTopic(w.T.Context(), 1, 1, compacted, w.Name)
	w.Check(err)
}

func TestARowOfAnotherStatusSupersedesNothing(t *testing.T) {
	t.Parallel()
	t.Run("replay", func(t *testing.T) {
		t.Parallel()
		w := toKafka(site.New(t))
		w.createCompactedTopic()
		w.setUp(byStatus.keys)
		w.Exec(withStatus(1, "'sent'") + withStatus(2, "'sent'") + withStatus(3, "'cancelled'"))

		w.Do(0, "replay --key k --in-place", "replayed 1 row", "1 event is left out as superseded")
		w.expect("2")
	})

	t.Run("dlq retry", func(t *testing.T) {
		t.Parallel()
		w := toKafka(site.New(t))
		w.createCompactedTopic()
		w.setUp(byStatus.keys + ", on_poison: dead_letter")
		w.edit(`kafka: \{`, "kafka: {max_record: 1KiB, ")
		w.Exec(strings.Replace(tooLarge, "'large'", "'k'", 1) + withStatus(2, "'cancelled'"))
		w.pollAll()
		w.edit(`max_record: 1KiB, `, "")
		w.run()

		w.Do(0, "dlq retry", "1 published")
		w.expect(fmt.Sprintf("%q", strings.Repeat("x", 2000)))
	})

	t.Run("repair", func(t *testing.T) {
		t.Parallel()
		w := toKafka(apart(t))
		w.createCompactedTopic()
		w.setUp(byStatus.keys)
		w.Exec(insert(1) + withStatus(2, "'cancelled'"))
		w.pollAll()
		w.deleteTopic()
		w.createCompactedTopic()
		w.run()

		w.Do(0, "repair --yes")
		if got := w.values(); !slices.Equal(got, []string{"1"}) {
			t.Errorf("got the events %q, want 1", got)
		}
	})
}

// A service may give a row another status after it was sent. Its record is still the key's value.
func TestASentRowOfAnotherStatusStaysTheLastValue(t *testing.T) {
	t.Parallel()
	w := toKafka(site.New(t))
	w.createCompactedTopic()
	w.setUp(byStatus.keys)
	w.Exec(withStatus(1, "'sent'") + insert(2))
	w.pollAll()
	w.Exec("UPDATE outbox SET status = 'archived' WHERE payload::text = '2'")

	w.Do(0, "replay --from-table --in-place", "1 event is left out as superseded")
	if got := w.values(); got[len(got)-1] != "2" {
		t.Errorf("got the events %q, want 2 as the last", got)
	}
}
