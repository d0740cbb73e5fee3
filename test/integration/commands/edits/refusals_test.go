package edits

import (
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// withFile returns the deployment with sink.file in the place of its broker, and writes that configuration.
func withFile(d *site.Deployment) *site.Deployment {
	other := &site.Deployment{Site: d.Site, Source: d.Source, Broker: brokers.File(d.Site)}
	other.Use()
	return other
}

func TestAnotherKindOfDestinationIsRefused(t *testing.T) {
	each(t, "wal-webhook wal-kafka poll-webhook poll-nats", func(d *site.Deployment) {
		d.Write("a2")
		withFile(d)
		expectRefusal(d, "", "of its own")
		d.Use()
		publish(d, "a3", "a1 a2 a3")
	})
}

func TestAFileWithoutAStoreDoesNotTakeTheEvents(t *testing.T) {
	each(t, "wal-webhook wal-nats", func(d *site.Deployment) {
		d.Configure("databases: [{name: trial, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox}]}]\nsink: {file: '-'}")
		d.Do(1, "init", "of its own")
		d.Do(1, "run", "of its own")
	})
}

func TestOnlyTheLeaderRecordsItsDestination(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		former := edited(d)
		leader := d.Run()
		leader.AwaitState("streaming")
		moved := withFile(d)
		d.Do(0, "init --adopt-slot", "next: start `walferry run --adopt-slot")
		successor := d.Run("--adopt-slot")
		successor.AwaitState("standby")
		standby := d.Run(strings.Fields(former)...)
		standby.AwaitState("standby")

		standby.Signal(syscall.SIGSTOP)
		leader.Stop()
		d.Write("a2")
		moved.Expect("a2")
		successor.Stop()
		standby.Signal(syscall.SIGCONT)
		standby.Exit(standby.Wait(), "of its own")
		publish(moved, "a3", "a2 a3")
		d.Expect("a1")
	})
}

func TestAnotherDestinationAfterTheSlotIsLost(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", d.Name)
		d.Exec("SELECT pg_drop_replication_slot($1)", d.Name)
		moved := withFile(d)
		d.Do(1, "run", "walferry run --adopt-slot --recover")
		d.Write("a2")
		d.Run("--adopt-slot", "--recover").AwaitState("streaming")
		got := moved.Broker.Messages()
		if !slices.ContainsFunc(got, func(m site.Message) bool { return m.Text() == "a2" }) {
			d.T.Errorf("got %v, want a2 among them", got)
		}
	})
}

func TestAnotherAddressIsAWarning(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		leader := d.Run()
		leader.AwaitState("streaming")
		moved := &site.Deployment{Site: d.Site, Source: d.Source, Broker: brokers.Webhook(d.Site)}
		moved.Use()
		d.Do(0, "doctor", "the new address")
		d.Do(0, "init", "the new address")
		d.AwaitDo(0, "status", "the new address")
		d.Do(1, "drop", "another file")
		d.Run().AwaitState("standby")
		leader.Stop()
		d.Write("a2")
		moved.Expect("a2")
		if out := d.Do(0, "init"); strings.Contains(out, "the new address") {
			d.T.Errorf("the warning outlasts the change:\n%s", out)
		}
	})
}

func TestAnotherSlotIsRefused(t *testing.T) {
	each(t, "wal-webhook wal-kafka wal-nats", func(d *site.Deployment) {
		d.Write("a2")
		d.Exec("DELETE FROM outbox")
		expectRefusal(d, edited(d, "slot: ", "slot: new_"), "`slot: "+d.Name+"`")
		publish(d, "a3", "a1 a2 a3")
	})
}

func TestAnotherNameIsRefused(t *testing.T) {
	each(t, "wal-webhook wal-nats", func(d *site.Deployment) {
		expectRefusal(d, edited(d, "name: ", "name: new_"), "`name: "+d.Name+"`")
	})
}

func TestANewPublicationIsRefused(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Write("a2")
		expectRefusal(d, edited(d, "publication: p", "publication: q"), "set `publication: ")
	})
}

func TestAnotherServiceIsRefused(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		d.Exec("CREATE SCHEMA billing; CREATE TABLE billing.outbox (LIKE outbox INCLUDING ALL)")
		expectRefusal(d, edited(d, "table: outbox", "table: billing.outbox"), "another service")
		publish(d, "a2", "a1 a2")
	})
}

func TestInitCreatesNoTableBesideOneOfItsName(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		s := site.New(t)
		d := &site.Deployment{Site: s, Source: source, Broker: brokers.File(s)}
		d.Exec("CREATE SCHEMA staging; CREATE TABLE staging.outbox (id uuid)")
		d.Use()
		before := stored(d)
		d.Do(1, "init", "--table staging.outbox", "walferry init --print")
		if after := stored(d); after != before {
			t.Errorf("%s: got %s, want %s", source.Name, after, before)
		}
		d.Exec(d.Do(0, "init --print"))
		d.Do(0, "init")
	}
}

// The store answers only after the comparison at the start has given up.
func TestASlowStoreLetsNoFilePass(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Exec("CREATE SCHEMA billing; CREATE TABLE billing.outbox (LIKE outbox INCLUDING ALL); ALTER PUBLICATION p ADD TABLE billing.outbox")
		file := edited(d, "table: outbox", "table: billing.outbox")
		locker := d.Connect()
		_, err := locker.Exec(d.T.Context(), "BEGIN; LOCK walferry_state.checkpoints")
		d.Check(err)
		bridge := d.Run(strings.Fields(file)...)
		prune := d.Start(strings.Fields("prune --keep 1ms" + file)...)
		d.AwaitQuery("true", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", d.Name)
		d.Check(locker.Close(d.T.Context()))
		bridge.Exit(1, "another service")
		prune.Exit(1)
		publish(d, "a2", "a1 a2")
	})
}

// With the WAL, only the comparison reads the table of the pollers.
func TestAnUnexpectedErrorLetsNoFilePass(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Exec("CREATE SCHEMA walferry_poll; CREATE TABLE walferry_poll.pollers ()")
		d.Do(1, "run --until-lsn "+d.Query("SELECT pg_current_wal_flush_lsn()::text"), "look for the deployments")
		d.Do(1, "prune --keep 1ms", "look for the deployments")
		d.Exec("DROP SCHEMA walferry_poll CASCADE")
		publish(d, "a2", "a1 a2")
	})
}

func TestADeletedRowKeepsThePayloadOfItsFormerColumn(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Exec("ALTER TABLE outbox ADD body json")
		d.Write("a2")
		d.Exec("DELETE FROM outbox")
		d.Use(site.Keys{Table: "columns: {payload: body}"})
		bridge := d.Run()
		bridge.AwaitOutput("put the former outbox.columns.payload back")
		bridge.Kill()
		d.Use()
		publish(d, "a3", "a1 a2 a3")

		d.Use(site.Keys{Table: "columns: {payload: body}"})
		d.Exec("DELETE FROM outbox")
		d.Run().AwaitState("streaming")
		d.Write("a4") // it is newer than the edit, so its NULL is meant
		d.CaughtUp()
	})
}

func TestARenamedPublicationGetsItsNameBack(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Write("a2")
		d.Exec("ALTER PUBLICATION p RENAME TO q")
		d.Write("a3")
		d.Do(1, "run", "give it its former name again")
		d.Exec("ALTER PUBLICATION q RENAME TO p")
		d.Do(gapCode, "run", "walferry repair")
		d.Do(0, "repair --yes --backfill")
		d.Run().AwaitState("streaming")
		got := d.Broker.Messages()
		for _, want := range []string{"a2", "a3"} {
			if !slices.ContainsFunc(got, func(m site.Message) bool { return m.Text() == want }) {
				d.T.Errorf("got %v, want %s among them", got, want)
			}
		}
	})
}
