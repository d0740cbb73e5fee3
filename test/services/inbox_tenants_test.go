package services

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	serialColumns = "(id bigserial PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload json)"
	tableHeader   = "walferry-table"
)

// tenancy is a file whose tenants publish equal events.
type tenancy struct {
	*site.Site
	databases []*site.Site // of each tenant
	tables    []string     // of each tenant
	entries   []string
}

func newSite(t *testing.T) *site.Site {
	settings := map[string]string{"max_replication_slots": "50", "max_wal_senders": "50", "max_connections": "200"}
	return site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: settings}))
}

func entryOf(s *site.Site, table, topic string) string {
	return fmt.Sprintf("{name: %[1]s, dsn: '%[2]s', slot: %[1]s, publication: p, outbox: [{table: '%[3]s', topic: '%[4]s', headers: {eventType: type}}]}",
		s.Name, s.DSN, table, topic)
}

func (c *tenancy) configure() {
	c.Configure("databases: [" + strings.Join(c.entries, ", ") + "]\ncheckpoint: {interval: 100ms}\n" +
		"kafka: {brokers: '" + strings.Join(site.Kafka(c.T), ",") + "', topics: {partitions: 1}}")
}

func inSchemas(t *testing.T, tenants int, topic string) *tenancy {
	c := &tenancy{Site: newSite(t)}
	for i := range tenants {
		c.Exec(fmt.Sprintf("CREATE SCHEMA tenant_%d; CREATE TABLE tenant_%[1]d.outbox %s", i, serialColumns))
		c.databases = append(c.databases, c.Site)
		c.tables = append(c.tables, fmt.Sprintf("tenant_%d.outbox", i))
	}
	c.entries = []string{entryOf(c.Site, "tenant_*.outbox", topic)}
	c.configure()
	return c
}

func inDatabases(t *testing.T, tenants int, topic string) *tenancy {
	c := &tenancy{Site: newSite(t)}
	for range tenants {
		c.addDatabase(topic)
	}
	return c
}

func (c *tenancy) addDatabase(topic string) {
	name := fmt.Sprint(c.Name, "_", len(c.databases))
	c.Exec("CREATE DATABASE " + name)
	s := &site.Site{T: c.T, Name: name, DSN: strings.Replace(c.DSN, "/"+c.Name, "/"+name, 1)}
	s.Exec("CREATE TABLE outbox " + serialColumns)

	c.databases = append(c.databases, s)
	c.tables = append(c.tables, "outbox")
	c.entries = append(c.entries, entryOf(s, "outbox", topic))
	c.configure()
}

// write gives the tenants from..to-1 so many more events, which differ only in their id.
func (c *tenancy) write(from, to, events int) {
	for i := from; i < to; i++ {
		c.databases[i].Exec("INSERT INTO "+c.tables[i]+` (aggregatetype, aggregateid, type, payload)
			SELECT 'order', '1', 'Placed', '{"order": 1}' FROM generate_series(1, $1)`, events)
	}
}

func (c *tenancy) awaitDelivery() {
	for _, s := range slices.Compact(slices.Clone(c.databases)) {
		s.CaughtUp()
	}
}

func (c *tenancy) publish() {
	bridge := c.Run()
	c.awaitDelivery()
	bridge.Stop()
}

func (c *tenancy) records(topic string) []*kgo.Record {
	return (&database{t: c.T}).records(strings.ReplaceAll(topic, "$NAME", c.Name))
}

func TestTwentyTenantsWithEqualEvents(t *testing.T) {
	t.Parallel()
	const tenants, topic = 20, "$NAME.all"
	for name, newTenancy := range map[string]func(*testing.T, int, string) *tenancy{"schemas": inSchemas, "databases": inDatabases} {
		t.Run(name, func(t *testing.T) {
			c := newTenancy(t, tenants, topic)
			c.Do(0, "init --timeout 5m")
			for range 3 {
				bridge := c.Run()
				c.write(0, tenants, 2)
				site.AwaitMore(bridge)
				bridge.Kill()
			}

			// Only half of the tenants have published their seventh event when the slots are lost.
			c.write(tenants/2, tenants, 1)
			c.publish()
			c.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
			c.write(0, tenants/2, 1)
			for _, s := range slices.Compact(slices.Clone(c.databases)) {
				s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
			}
			c.Do(0, "repair --yes")

			db := newDatabase(t, newest, "")
			users := inboxUsers(newInbox(t, db))
			expectOnce := func(when string, records []*kgo.Record) {
				for name, handle := range users {
					must(t, handle(t.Context(), records))
					equal(t, when+", by "+name, db.query("SELECT count(*)::text FROM effects WHERE consumer = $1", name), fmt.Sprint(7*tenants))
				}
			}
			expectOnce("effects after the repair", c.records(topic))

			c.Do(0, "replay --from-table --database *")
			replayed := c.records("replay." + topic)
			equal(t, "replayed events", len(replayed), 7*tenants)
			expectOnce("effects after the replay", replayed)
		})
	}
}

// handleAs handles records under a consumer name, and returns how many were new.
func handleAs(t *testing.T, pool *pgxpool.Pool, consumer string, records []*kgo.Record) (fresh int) {
	for _, r := range records {
		isNew, err := box.Handle(t.Context(), pool, consumer, consume.Message(r).InboxKey(), work(t, consumer, ""))
		must(t, err)
		if isNew {
			fresh++
		}
	}
	return fresh
}

func TestAConsumerNameForEachTenantAcrossTheUpgrade(t *testing.T) {
	t.Parallel()
	const tenants = 20
	c := inSchemas(t, tenants, "$NAME.{table.schema}")
	pool := newInbox(t, newDatabase(t, newest, ""))
	expectNew := func(prefix string, want int) {
		t.Helper()
		for i := range tenants {
			tenant := fmt.Sprint("tenant_", i)
			equal(t, "new events of "+prefix+tenant, handleAs(t, pool, tenant, c.records(prefix+"$NAME."+tenant)), want)
		}
	}

	c.Binary = site.Release(t, "bcf1323e")
	c.Do(0, "init")
	c.write(0, tenants, 3)
	c.publish()
	expectNew("", 3)

	c.Binary = ""
	c.write(0, tenants, 2)
	c.publish()
	expectNew("", 2)
	c.Do(0, "replay --from-table")
	expectNew("replay.", 0)

	c.Run().AwaitState("streaming")
	c.Do(0, "reconcile", "tables and topics agree")
}

// In one topic, an earlier record without the header may be that of any tenant.
func TestEqualEventsAgreeWithTheirRowsAcrossTheUpgrade(t *testing.T) {
	t.Parallel()
	c := inSchemas(t, 4, "$NAME.all")
	c.Binary = site.Release(t, "bcf1323e")
	c.Do(0, "init")
	c.write(2, 4, 3)
	c.publish()

	c.Binary = ""
	c.write(0, 2, 3)
	c.Run().AwaitState("streaming")
	c.Do(0, "reconcile", "tables and topics agree")
	c.Exec("ALTER SCHEMA tenant_0 RENAME TO tenant_renamed")
	c.AwaitDo(0, "reconcile", "tables and topics agree")
	c.Do(0, "repair --yes", "no row is missing")
}

func TestATenantsEventsStayDuplicatesAfterAMove(t *testing.T) {
	t.Parallel()
	const tenants, topic = 3, "$NAME.all"
	c := inSchemas(t, tenants, topic)
	pool := newInbox(t, newDatabase(t, newest, ""))
	c.Do(0, "init")
	c.write(0, tenants, 2)
	c.publish()
	equal(t, "new events before the move", handleAs(t, pool, "billing", c.records(topic)), 2*tenants)

	// The copy is in another cluster, has another name, and has one more event of each tenant.
	moved := inSchemas(t, tenants, topic)
	moved.write(0, tenants, 3)
	c.entries[0] = strings.Replace(c.entries[0], c.DSN, moved.DSN, 1)
	c.configure()
	c.Do(0, "init --backfill --accept-gap")
	equal(t, "new events after the move", handleAs(t, pool, "billing", c.records(topic)), tenants)

	c.Do(0, "replay --from-table")
	replayed := c.records("replay." + topic)
	equal(t, "replayed events", len(replayed), 3*tenants)
	equal(t, "new events of the replay", handleAs(t, pool, "billing", replayed), 0)
}

func TestARetriedDeadLetterNamesItsTenant(t *testing.T) {
	t.Parallel()
	const tenants, topic = 3, "$NAME.all"
	c := inSchemas(t, tenants, topic)
	pool := newInbox(t, newDatabase(t, newest, ""))
	limitRecords := func(size string) {
		entry := strings.Replace(c.entries[0], "headers:", "on_poison: dead_letter, headers:", 1)
		c.Configure(fmt.Sprintf("databases: [%s]\nkafka: {brokers: '%s', max_record: %s}", entry, strings.Join(site.Kafka(t), ","), size))
	}

	limitRecords("1KiB")
	c.Do(0, "init")
	for _, table := range c.tables {
		c.Exec("INSERT INTO " + table + " (aggregatetype, aggregateid, type, payload) VALUES ('order', '1', 'Placed', to_json(repeat('x', 2000)))")
	}
	c.publish()

	limitRecords("100KiB")
	c.Run().AwaitState("streaming")
	c.Do(0, "dlq retry", fmt.Sprint(tenants, " published"))
	equal(t, "new events of the retry", handleAs(t, pool, "billing", c.records(topic)), tenants)

	c.Do(0, "replay --from-table")
	replayed := c.records("replay." + topic)
	equal(t, "replayed events", len(replayed), tenants)
	equal(t, "new events of the replay", handleAs(t, pool, "billing", replayed), 0)
}

func TestFindShowsTheRecordOfEachTenant(t *testing.T) {
	t.Parallel()
	c := inSchemas(t, 3, "$NAME.all")
	c.Do(0, "init")
	c.write(0, 3, 1)
	c.publish()

	said := c.Do(0, "find 1 --json")
	for offset := range 3 {
		equal(t, fmt.Sprint("rows with the record ", offset, " in ", said), strings.Count(said, fmt.Sprint(`"offset": `, offset)), 1)
	}
}

func TestOnlyTenantsWithSerialIDsGetTheHeader(t *testing.T) {
	t.Parallel()
	const topic = "$NAME.all"
	c := inDatabases(t, 1, topic)
	lastHeader := func() string {
		c.awaitDelivery()
		records := c.records(topic)
		return consume.Message(records[len(records)-1]).Headers[tableHeader]
	}
	c.Do(0, "init")
	bridge := c.Run()
	c.write(0, 1, 1)
	equal(t, "the header of a single table", lastHeader(), "")

	c.addDatabase(topic)
	c.Do(0, "init")
	bridge.Reload("applied")
	c.write(0, 1, 1)
	equal(t, "the header beside a second database", lastHeader(), c.databases[0].Name+"/public.outbox")

	c.databases[1].Exec(`ALTER TABLE outbox ALTER id DROP DEFAULT, ALTER id TYPE text;
		INSERT INTO outbox VALUES (gen_random_uuid(), 'order', '1', 'Placed', '{}')`)
	equal(t, "the header with a UUID", lastHeader(), "")
}

func ofTenant(table string, m event.Message) event.Message {
	m.Headers[tableHeader] = table
	return m
}

func TestAnEventStoredWithoutItsTableStaysADuplicate(t *testing.T) {
	db := newDatabase(t, newest, "")
	pool := newInbox(t, db)
	db.exec("ALTER TABLE inbox ALTER id TYPE varchar(36)")
	const id = 123456789012

	equal(t, "the first copy is new", withKey(t, pool, serialEvent(id, "a")), true)
	equal(t, "the copy with the header is new", withKey(t, pool, ofTenant("acme", serialEvent(id, "a"))), false)
	equal(t, "another event with the ID is new", withKey(t, pool, ofTenant("acme", serialEvent(id, "b"))), true)
	equal(t, "the equal event of another tenant is new", withKey(t, pool, ofTenant("globex", serialEvent(id, "b"))), true)

	var keys []string
	for _, m := range []event.Message{
		serialEvent(2, "a"), ofTenant("acme", serialEvent(2, "a")), ofTenant("acme", serialEvent(2, "b")), ofTenant("globex", serialEvent(2, "b")),
	} {
		keys = append(keys, m.InboxKey())
	}
	n, err := box.HandleBatch(t.Context(), pool, "billing", keys, func(_ pgx.Tx, fresh []int) error {
		equal(t, "the new events of a batch with both copies", fmt.Sprint(fresh), "[0 2 3]")
		return nil
	})
	equal(t, "the result", fmt.Sprint(n, err), "3 <nil>")

	db.exec("UPDATE inbox SET handled_at = '2020-01-01'")
	_, err = box.Maintain(t.Context(), pool, time.Hour)
	must(t, err)
	equal(t, "the equal event is new once the row is gone", withKey(t, pool, ofTenant("globex", serialEvent(id, "a"))), true)
}
