package oncall

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// laterRecipe is a deployment of `config new` that has followed "Publish an event later". The Site's name is its aggregate type.
type laterRecipe struct {
	*site.Site
	bridge  *site.Process
	admin   string    // the address of each bridge
	service *pgx.Conn // has only the permissions that the recipe grants

	schedule, move, cancel string

	// cleanUp is the statement of the table's owner that deletes cancelled rows.
	cleanUp string
}

// followLaterRecipe uses the recipe's text, but with the lowest keep. Each row looks as if it was inserted a month ago.
func followLaterRecipe(s *site.Site) *laterRecipe {
	r := &laterRecipe{Site: s, admin: servers.HeldAddr(s.T)}
	table, entry := r.readRecipe()
	r.createTopic()
	s.Env = []string{"DSN=" + s.DSNOf(s.Name+"_walferry"), "WALFERRY_ADMIN_LISTEN=" + r.admin}
	asAdmin := " --admin-dsn " + s.DSN
	s.Do(0, "config new --name shop --dsn ${DSN} --brokers "+strings.Join(site.Kafka(s.T), ",")+asAdmin)
	generated, err := os.ReadFile(s.Path)
	s.Check(err)
	file := string(generated) + "checkpoint: {topic: $NAME-state}\n"
	s.Configure(file)
	s.Do(0, "init"+asAdmin)
	r.start()

	s.Exec("CREATE ROLE " + s.Name + " LOGIN;" + r.replace(table, "your_service", s.Name))
	s.Exec("ALTER TABLE outbox_later ALTER id SET DEFAULT uuidv7('-30 days'), ALTER walferry_order SET DEFAULT now() - interval '30 days'")
	entry = r.replace(r.replace(entry, "databases:", ""), "keep: 7d", "keep: 1m")
	s.Configure(r.replace(file, "\nkafka:", entry+"kafka:"))
	if said := s.Do(0, "init"+asAdmin); strings.Contains(said, "later: warning") || strings.Contains(said, "walferry_order") {
		s.T.Errorf("init warns of the recipe:\n%s", said)
	}
	r.bridge.Reload("applied")
	r.service = (&site.Site{T: s.T, DSN: s.DSNOf(s.Name)}).Connect()
	return r
}

// readRecipe sets the service's statements, and returns the other blocks.
func (r *laterRecipe) readRecipe() (table, entry string) {
	page, err := os.ReadFile(repo.Path("docs/guides/later.md"))
	r.Check(err)
	section := string(page)
	blocks := regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section, -1)
	if len(blocks) != 4 || strings.Count(blocks[2][1], ";") != 3 {
		r.T.Fatalf("want a table, an entry, three statements and a DELETE in:\n%s", section)
	}
	statements := strings.Split(blocks[2][1], ";")
	r.schedule = r.replace(statements[0], "'order'", "'"+r.Name+"'")
	r.move = statements[1]
	r.cancel = statements[2]
	r.cleanUp = blocks[3][1]
	return blocks[0][1], blocks[1][1]
}

func (r *laterRecipe) replace(text, old, with string) string {
	r.T.Helper()
	if !strings.Contains(text, old) {
		r.T.Fatalf("found no %q in:\n%s", old, text)
	}
	return strings.Replace(text, old, with, 1)
}

func (r *laterRecipe) topic() string { return "outbox.event." + r.Name }

// createTopic lets Kafka stamp each record with the time of its arrival.
func (r *laterRecipe) createTopic() {
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(r.T)...))
	r.Check(err)
	defer client.Close()
	_, err = kadm.NewClient(client).CreateTopic(r.T.Context(), 1, 1, map[string]*string{"message.timestamp.type": new("LogAppendTime")}, r.topic())
	r.Check(err)
}

func (r *laterRecipe) start() {
	r.bridge = r.Run()
	r.bridge.Admin = r.admin
	r.bridge.AwaitState("streaming")
}

// scheduleIn schedules an event for each delay, in one transaction, and returns their ids.
func (r *laterRecipe) scheduleIn(delays ...time.Duration) []string {
	sql := r.replace(r.schedule, "interval '30 minutes'", "$1::interval")
	ids := make([]string, len(delays))
	var batch pgx.Batch
	for i, delay := range delays {
		batch.Queue(sql, delay).QueryRow(func(row pgx.Row) error { return row.Scan(&ids[i]) })
	}
	r.Check(r.service.SendBatch(r.T.Context(), &batch).Close())
	return ids
}

// update runs a statement for each id. Each must change this many rows.
func (r *laterRecipe) update(want int64, sql string, ids ...string) {
	r.T.Helper()
	for _, id := range ids {
		result, err := r.service.Exec(r.T.Context(), sql, id)
		r.Check(err)
		if got := result.RowsAffected(); got != want {
			r.T.Fatalf("%s: got %d rows, want %d", sql, got, want)
		}
	}
}

// publishNow writes an event to the first table, and returns its id.
func (r *laterRecipe) publishNow() string {
	id := r.Query("SELECT uuidv7()")
	r.Exec("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ($1, $2, '42', 'OrderPlaced', '{}')", id, r.Name)
	return id
}

// dueTimes returns due_at by id, except for cancelled events.
func (r *laterRecipe) dueTimes() map[string]time.Time {
	var (
		id  string
		due time.Time
	)
	all := map[string]time.Time{}
	rows, _ := r.service.Query(r.T.Context(), "SELECT id, date_trunc('milliseconds', due_at) FROM outbox_later WHERE isfinite(due_at)")
	_, err := pgx.ForEachRow(rows, []any{&id, &due}, func() error {
		all[id] = due
		return nil
	})
	r.Check(err)
	return all
}

// expect waits for the events with these ids. Kafka must have no other, and none from before it was due. It returns the number of records.
func (r *laterRecipe) expect(due map[string]time.Time, ids ...string) (records int) {
	r.T.Helper()
	wanted := slices.Sorted(slices.Values(ids))
	site.Await(r.T, "the events", func() error {
		records = 0
		arrived := map[string]bool{}
		brokers.ReadKafka(r.T, site.Kafka(r.T), brokers.Topic(r.topic()), func(record *kgo.Record) {
			id := brokers.MessageOf(record).Headers["id"]
			if _, isWanted := slices.BinarySearch(wanted, id); !isWanted || record.Timestamp.Before(due[id]) {
				r.T.Fatalf("event %s has arrived at %s; it is due at %s", id, record.Timestamp, due[id])
			}
			arrived[id] = true
			records++
		})
		if len(arrived) < len(ids) {
			return fmt.Errorf("got %d of %d", len(arrived), len(ids))
		}
		return nil
	})
	return records
}

func TestPublishAnEventLater(t *testing.T) {
	t.Parallel()
	r := followLaterRecipe(site.New(t))
	var advanced string
	r.Check(r.service.QueryRow(t.Context(), r.schedule).Scan(&advanced))
	ids := r.scheduleIn(5*time.Second, 5*time.Second, 5*time.Second)
	onTime := ids[0]
	postponed := ids[1]
	cancelled := ids[2]
	r.update(1, r.move, postponed)
	r.update(1, r.cancel, cancelled)
	r.update(1, r.replace(r.move, "2 hours", "2 seconds"), advanced)
	published := []string{r.publishNow(), advanced, onTime}
	r.expect(r.dueTimes(), published...)
	r.update(0, r.move, onTime)
	r.update(0, r.cancel, onTime)

	for _, command := range []string{"status", "doctor", "audit", "reconcile", "repair --yes", "prune --keep 1h"} {
		r.Do(0, command)
	}
	r.Do(0, "find --database later "+cancelled, "held back")
	if got := r.expect(r.dueTimes(), published...); got != len(published) {
		t.Errorf("got %d records, want %d", got, len(published))
	}
	r.Do(0, "prune --database later --keep 1ms", "deleted 2 rows")

	r.Exec("DELETE FROM outbox_later WHERE id = $1", postponed)
	r.AwaitDo(1, "doctor --database later", "deleted")
}

func TestCancelledEventsAreDeleted(t *testing.T) {
	t.Parallel()
	r := followLaterRecipe(site.New(t))
	ids := r.scheduleIn(time.Second, time.Hour, time.Hour, time.Hour)
	r.update(1, r.cancel, ids[2:]...)
	r.expect(nil, ids[0])
	r.Do(0, "audit")
	r.AwaitQuery("true", "SELECT progress::text LIKE '%removals%' FROM walferry_poll.pollers")

	r.Exec(r.cleanUp)
	r.AwaitDo(1, "doctor --database later", "something other than walferry has deleted 2 of the rows")
	r.Do(0, "status", "has deleted 2 of the rows")
	r.update(1, r.replace(r.move, "2 hours", "1 second"), ids[1])
	r.expect(nil, ids[:2]...)
	r.Do(0, "audit")
	r.Do(0, "reconcile")
	r.Do(0, "prune --database later --keep 1ms", "deleted 2 rows")
}

func TestAMoveThatCommitsTooLate(t *testing.T) {
	t.Parallel()
	r := followLaterRecipe(site.New(t))
	id := r.scheduleIn(5 * time.Second)[0]
	tx, err := r.service.Begin(t.Context())
	r.Check(err)
	r.update(1, r.replace(r.move, "2 hours", "10 seconds"), id)
	r.expect(nil, id)
	r.Check(tx.Commit(t.Context()))
	r.AwaitQuery("0", "SELECT count(*) FROM outbox_later WHERE sent_at IS NULL")
	if got := r.expect(nil, id); got != 2 {
		t.Errorf("got %d records, want one for each time", got)
	}
	r.AwaitDo(1, "doctor --database later", "another writer")
}
