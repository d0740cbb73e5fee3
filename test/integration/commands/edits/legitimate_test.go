package edits

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Each test has a legitimate file that resembles a refused one. It is accepted, or the hint of the refusal leads on.

const createBilling = "CREATE SCHEMA billing; CREATE TABLE billing.outbox (LIKE outbox INCLUDING ALL)"

func writeBilling(d *site.Deployment, text string) {
	d.Exec(strings.Replace(site.InsertOutbox, "outbox", "billing.outbox", 1), text[:1], `"`+text+`"`)
}

func dropSlot(d *site.Deployment) {
	d.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", d.Name)
	d.Exec("SELECT pg_drop_replication_slot($1)", d.Name)
}

func TestLegitimateTableInAnotherSchema(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		d.Exec("CREATE SCHEMA billing; CREATE SCHEMA other_relay; CREATE TABLE other_relay.outbox (id int)")
		file := edited(d, "name: ", "name: b_", "slot: ", "slot: b_", "publication: p", "publication: b", "table: outbox", "table: billing.outbox")
		d.Do(0, "init"+file)
		run(d, file)
		writeBilling(d, "b1")
		d.Expect("a1 b1")
	})
}

func TestLegitimateServicesWithOneName(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Exec(createBilling)
		billing := edited(d, "slot: ", "slot: b_", "publication: p", "publication: b", "table: outbox", "table: billing.outbox")
		d.Do(0, "init"+billing, "warning: the name")
		for _, command := range []string{"repair --yes --no-backfill", "init --adopt-slot"} {
			d.Exec("DROP SCHEMA walferry_state CASCADE")
			d.Do(0, command)
			d.Do(0, command+billing)
		}
		writeBilling(d, "b1")
		bridge := d.Run(strings.Fields("--adopt-slot" + billing)...)
		d.Expect("a1 b1")
		bridge.Stop()
		d.Exec("DELETE FROM walferry_state.checkpoints WHERE key LIKE '%/b\\_%'")
		d.Do(0, "drop --yes"+billing)
		publish(d, "a2", "a1 a2 b1", "--adopt-slot")
	})
}

func TestLegitimateSecondSlotForTheSameSourceNeedsAName(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Exec(createBilling)
		d.SetUp(site.Keys{Database: "messages: {prefix: m}"})
		d.Do(1, "init"+edited(d, "slot: ", "slot: b_", "table: outbox", "table: billing.outbox"), "a name of its own")
		d.Do(1, "init --no-backfill"+edited(d, "slot: ", "slot: b_"), "hint: for a second deployment, give this entry a name of its own")
		file := edited(d, "slot: ", "slot: b_", "name: ", "name: b_")
		d.Do(0, "init --no-backfill"+file)
		publish(d, "a2", "a1 a2", strings.Fields(file)...)
	})
}

func TestLegitimateNewNameForASlot(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		renamed := edited(d, "name: ", "name: new_")
		d.Do(1, "run"+renamed, "walferry run --adopt-slot")
		publish(d, "a2", "a1 a2", strings.Fields("--adopt-slot"+renamed)...)

		dropSlot(d) // its checkpoints stay
		successor := edited(d, "name: ", "name: next_")
		d.Do(0, "init --no-backfill"+successor)
		publish(d, "a3", "a1 a2 a3", strings.Fields(successor)...)
	})
}

func TestLegitimateNewPublication(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		file := edited(d, "publication: p", "publication: q")
		d.Do(1, "init"+file, "set `publication: ")
		publish(d, "a2", "a1 a2")

		dropSlot(d)
		d.Exec("DELETE FROM outbox")
		d.Do(0, "repair --yes --backfill"+file)
		publish(d, "a3", "a1 a2 a3", strings.Fields(file)...)
	})
}

func TestLegitimateReplacementOfADrainedTable(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		d.Exec(createBilling)
		replaced := []string{"table: outbox", "table: billing.outbox"}
		d.Do(1, "doctor"+edited(d, replaced...), "list both in outbox")
		both := edited(d, "table: outbox", "table: billing.outbox}, {table: outbox")
		d.Do(0, "init"+both)
		publish(d, "a2", "a1 a2", strings.Fields(both)...)
		run(d, edited(d, replaced...))
		writeBilling(d, "b1")
		d.Expect("a1 a2 b1")
	})
}

func TestLegitimateChangeOfTheKindOfDestination(t *testing.T) {
	each(t, "wal-webhook wal-nats", func(d *site.Deployment) {
		moved := withFile(d)
		d.Do(1, "run", "start once with `walferry run --adopt-slot`")
		publish(moved, "a2", "a2", "--adopt-slot")
		publish(moved, "a3", "a2 a3")

		d.Configure("databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox}]}]\nsink: {file: '-'}")
		d.Write("a4")
		d.Run("--adopt-slot").AwaitOutput(d.IDOf("a4"))
	})
}

func TestLegitimateSlotBesideAPoller(t *testing.T) {
	each(t, "poll-webhook", func(d *site.Deployment) {
		slot := &site.Deployment{Site: d.Site, Source: site.WAL, Broker: brokers.Webhook(d.Site)}
		slot.Use()
		d.Do(1, "init --no-backfill", "a name of its own")
		file := edited(d, "name: ", "name: b_")
		d.Do(0, "init --no-backfill"+file)
		publish(slot, "a2", "a2", strings.Fields(file)...)
	})
}

func TestLegitimatePollerThatDeletesFromAnotherTable(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Exec("CREATE SCHEMA billing")
		poller := edited(d, "name: ", "name: b_", "slot: "+d.Name+", publication: p", "source: poll",
			"table: outbox", "table: billing.outbox, progress: {by: delete}")
		d.Do(0, "init"+poller)
		d.Do(0, "init")
		run(d, poller)
		writeBilling(d, "b1")
		publish(d, "a2", "a1 a2 b1")
	})
}

func TestLegitimateTablesBesideOtherPublications(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Webhook(s)}
	d.Exec("CREATE SCHEMA reports; CREATE TABLE orders (id int); CREATE PUBLICATION analytics FOR TABLE orders, TABLES IN SCHEMA reports")
	d.SetUp()
	publish(d, "a1", "a1")
}

func TestLegitimatePollerWithoutRightsOnTheCatalog(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	d := &site.Deployment{Site: s, Source: site.Polling, Broker: brokers.Webhook(s)}
	d.Exec("CREATE ROLE " + d.Name + " LOGIN; ALTER DATABASE " + d.Name + " OWNER TO " + d.Name)
	d.Use()
	file := edited(d, d.DSN, d.DSNOf(d.Name))
	d.Do(0, "init"+file)
	d.Exec("REVOKE SELECT ON pg_replication_slots FROM PUBLIC")
	bridge := d.Run(strings.Fields(file)...)
	bridge.AwaitState("streaming")
	d.Do(0, "init"+file)
	d.Do(0, "reload"+edited(d, d.DSN, d.DSNOf(d.Name), "interval: 100ms", "interval: 200ms"))
	expectPreview(d, file, "may not list the replication slots")
	d.Write("a1")
	d.Expect("a1")
	bridge.Stop()

	withFile(d)
	d.Do(gapCode, "init"+edited(d, d.DSN, d.DSNOf(d.Name)), "of its own")
}
