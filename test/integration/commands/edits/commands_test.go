package edits

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// reaction is what a command does with a file that has another address than the last leader.
type reaction int

const (
	unchecked reaction = iota // it neither publishes the deployment's events nor changes its state
	reports                   // the difference is a part of its own report or log
	warns                     // on standard error, before all else
	delivers                  // it also warns that its events count as delivered
)

const (
	otherAddress     = "and this file has"
	countAsDelivered = "count as delivered"
	notCompared      = "not compared with the deployment"
	rowsStay         = "once ignored stay"
)

// commandRows has a row for each command. No bridge runs, so some commands fail after their check.
// run comes last, because it records the new address.
var commandRows = []struct {
	command, args string
	want          reaction
	polls         bool
}{
	{command: "audit", args: "--repair --timeout 1ms", want: delivers},
	{command: "checkpoint forget", args: "x", want: warns},
	{command: "checkpoint list"},
	{command: "checkpoint save", args: "x", want: warns},
	{command: "checkpoint show"},
	{command: "config from-debezium"},
	{command: "config new"},
	{command: "config validate"},
	{command: "dlq add", args: "1/1/0/1/0", want: warns},
	{command: "dlq discard", args: "x", want: warns},
	{command: "dlq list"},
	{command: "dlq purge", want: warns},
	{command: "dlq replay"},
	{command: "dlq retry", want: delivers},
	{command: "dlq show"},
	{command: "dlq skip", args: "1/1/0/1/0", want: delivers},
	{command: "doctor", want: reports},
	{command: "drop", want: reports},
	{command: "find"},
	{command: "healthcheck"},
	{command: "init", want: reports},
	{command: "pause", want: warns},
	{command: "prune", args: "--keep 1h --timeout 1ms", want: warns},
	{command: "reconcile", args: "--repair --timeout 1ms", want: delivers},
	{command: "recover", args: "--dry-run", want: delivers},
	{command: "reload", want: warns},
	{command: "repair", args: "--timeout 1ms", want: delivers},
	{command: "replay", args: "--from-table --in-place", want: warns},
	{command: "replay window"},
	{command: "resume", args: "--timeout 1ms", want: warns},
	{command: "route"},
	{command: "settle", args: "--assume-delivered --timeout 1ms", want: warns},
	{command: "shadow"},
	{command: "status"},
	{command: "switch-to-wal", args: "--dry-run", want: delivers, polls: true},
	{command: "tail"},
	{command: "version"},
	{command: "run", args: "--until-lsn 0/1", want: reports},
}

// expectRowForEachCommand goes by the reference, which is generated from the commands.
func expectRowForEachCommand(t *testing.T) {
	page, err := os.ReadFile(repo.Path("docs/reference/commands.md"))
	if err != nil {
		t.Fatal(err)
	}
	hasRow := map[string]bool{}
	for _, row := range commandRows {
		hasRow[row.command] = true
	}
	headings := regexp.MustCompile(`(?m)^## ([a-z].*)$`).FindAllStringSubmatch(string(page), -1)
	for _, heading := range headings {
		if !hasRow[heading[1]] {
			t.Errorf("walferry %s has no row: if it publishes or changes anything, it must call checkFile", heading[1])
		}
	}
	if len(headings) != len(commandRows) {
		t.Errorf("got %d rows for %d commands", len(commandRows), len(headings))
	}
}

func TestFileCheckOfEachCommand(t *testing.T) {
	expectRowForEachCommand(t)
	each(t, "wal-natspg poll-natspg", func(d *site.Deployment) {
		d.Use(site.Keys{Database: "audit: true"})
		address := d.Broker.Address()
		file := edited(d, address, strings.Replace(address, "127.0.0.1", "localhost", 1))
		for _, row := range commandRows {
			if row.want == unchecked || row.polls != d.Source.Polls {
				continue
			}
			p := d.Start(strings.Fields(row.command + " " + row.args + file)...)
			p.Wait()
			got := unchecked
			firstLine, rest, _ := strings.Cut(p.Stderr(), "\n")
			warned := strings.Contains(firstLine, "warning: ") && strings.Contains(firstLine, otherAddress)
			switch {
			case warned && strings.Contains(rest, countAsDelivered):
				got = delivers
			case warned:
				got = warns
			case strings.Contains(p.Output(), otherAddress):
				got = reports
			}
			if got != row.want {
				d.T.Errorf("walferry %s: got the reaction %d, want %d:\n%s", row.command, got, row.want, p.Output())
			}
		}
	})
}

// The other address leads to the same server, but nothing shows that.
func TestEachCommandThatDeliversRefusesAnotherAddressThanTheLeaders(t *testing.T) {
	each(t, "wal-natspg poll-natspg", func(d *site.Deployment) {
		d.Use(site.Keys{Database: "audit: true"})
		d.Run().AwaitState("streaming")
		address := d.Broker.Address()
		file := edited(d, address, strings.Replace(address, "127.0.0.1", "localhost", 1))
		for _, row := range commandRows {
			fitsSource := row.polls == d.Source.Polls || row.command == "repair"
			if row.want == delivers && fitsSource {
				d.Do(1, row.command+" "+row.args+file, otherAddress, "nothing was published")
			}
		}
		d.Do(0, "reconcile"+file, otherAddress, "tables and topics agree")
	})
}

func TestNoDeliveryElsewhereWhileAnInstanceLeads(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		keys := site.Keys{Table: "on_poison: dead_letter"}
		own := d.Broker
		other := brokers.Webhook(d.Site)
		d.Broker = other
		d.Use(keys)
		file := edited(d)
		d.Broker = own
		d.Use(keys, site.Keys{Sink: "max_record: 1KiB"})
		bridge := d.Run()
		d.Write("b1!", "a2")
		d.Expect("a1 a2")
		d.AwaitDo(0, "dlq list", d.IDOf("b1!"))

		d.Do(1, "dlq retry"+file, "nothing was published", "restart walferry with this file")
		d.Do(1, "repair --yes"+file, "nothing was published")
		if got := len(other.Messages()); got != 0 {
			d.T.Fatalf("the other destination has %d events, want none", got)
		}

		// The destination has moved, and the hint is followed.
		bridge.Stop()
		d.Broker = other
		d.Use(keys)
		d.Run().AwaitState("streaming")
		d.Do(0, "dlq retry", "1 published")
		d.Expect("b1!")
	})
}

func TestNoDeliveryElsewhereDuringAPauseOrAHalt(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		own, other := d.Broker, brokers.Webhook(d.Site)
		d.Broker = other
		d.Use()
		file := edited(d)
		d.Broker = own
		expectRefused := func() {
			d.T.Helper()
			d.Do(1, "dlq retry"+file, "nothing was published", "resume it, or stop all instances")
			d.Do(1, "repair --yes"+file, "nothing was published")
			if got := len(other.Messages()); got != 0 {
				d.T.Fatalf("the other destination has %d events, want none", got)
			}
		}

		d.Use(site.Keys{Table: "on_poison: dead_letter", Sink: "max_record: 1KiB"})
		bridge := d.Run()
		d.Write("b1!")
		d.AwaitDo(0, "dlq list", d.IDOf("b1!"))
		d.Do(0, "pause")
		expectRefused()
		bridge.Stop()
		d.Do(0, "resume --timeout 1ms")

		d.Use(site.Keys{Sink: "max_record: 1KiB"})
		bridge = d.Run()
		d.Write("c1!")
		bridge.AwaitState("failed")
		d.AwaitDo(1, "status", "halted")
		expectRefused()

		// The destination has moved, and the hint is followed.
		d.Do(0, "pause")
		d.Broker = other
		d.Use()
		d.Do(0, "reload")
		d.Do(0, "resume")
		d.Expect("c1!")
		d.Do(0, "dlq retry", "1 published")
	})
}

func TestALostSlotIsRepairedElsewhereDuringAPause(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Run().AwaitState("streaming")
		d.Do(0, "pause")
		d.Write("b1")
		d.Exec("SELECT pg_drop_replication_slot($1)", d.Name)

		d.Broker = brokers.Webhook(d.Site)
		d.Use()
		d.Do(0, "repair --dry-run", otherAddress, countAsDelivered)
	})
}

func TestTheBrokerWithTheCheckpointIsNoOtherDestination(t *testing.T) {
	each(t, "wal-kafka wal-nats poll-nats", func(d *site.Deployment) {
		address := d.Broker.Address()
		file := edited(d, address, strings.Replace(address, "127.0.0.1", "localhost", 1))
		d.Run().AwaitState("streaming")
		d.Do(0, "repair --yes"+file, "no row is missing")
		d.Do(0, "dlq retry"+file, "0 published")
		if strings.Contains(d.Said(), countAsDelivered) {
			d.T.Error("got the warning for another destination")
		}
	})
}

func TestALostSlotIsRepairedToAMovedWebhook(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.AwaitQuery("false", "SELECT active::text FROM pg_replication_slots WHERE slot_name = $1", d.Name)
		d.Write("b1")
		d.Exec("SELECT pg_drop_replication_slot($1)", d.Name)
		d.Broker = brokers.Webhook(d.Site)
		d.Use()
		d.Do(0, "repair --yes", otherAddress, countAsDelivered)
		isMissed := func(m site.Message) bool { return m.Text() == "b1" }
		if !slices.ContainsFunc(d.Broker.Messages(), isMissed) {
			d.T.Error("the new address does not have b1")
		}
	})
}

func TestFileCheckOfARetryWarnsOnlyOfAnotherAddress(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Use(site.Keys{Table: "on_poison: dead_letter", Sink: "max_record: 1KiB"})
		d.Write("b1!")
		publish(d, "a2", "a1 a2")
		d.Do(1, "dlq retry")
		if strings.Contains(d.Said(), countAsDelivered) || strings.Contains(d.Said(), otherAddress) {
			d.T.Error("got a warning for the leader's own file")
		}
		d.Broker = brokers.Webhook(d.Site)
		d.Use()
		d.Do(0, "dlq retry", otherAddress, countAsDelivered, "1 published")
		d.Expect("b1!")
	})
}

func TestFileCheckOfResumeWarnsWhilePostgresCannotAnswer(t *testing.T) {
	each(t, "wal-nats", func(d *site.Deployment) {
		d.Do(0, "pause")
		d.Do(0, "resume --timeout 1ms"+edited(d, d.DSN, d.DSNOf("nobody")), notCompared, "resumed")
	})
}

func TestFileCheckOfAReplayDecidesWhetherRowsStay(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		const replay = "replay --from-table --in-place"
		d.Use(site.Keys{Database: "ignore: {topics: ['*.order']}"})
		d.Write("a2")
		bridge := d.Run()
		bridge.AwaitState("streaming", "ignored_events")
		bridge.Stop()
		d.Use()
		d.Run().AwaitState("streaming")
		keepsRows := func(file string, says ...string) {
			d.T.Helper()
			d.Do(0, replay+file, append(says, "replayed 2 rows", rowsStay)...)
			d.Do(0, "prune --keep 1ms", "deleted 0 rows")
		}

		own := d.Broker
		for _, other := range []site.Broker{brokers.File(d.Site), brokers.Webhook(d.Site)} {
			d.Broker = other
			d.Use()
			file := edited(d)
			d.Broker = own
			d.Use()
			keepsRows(file, otherAddress)
			if got := len(other.Messages()); got != 2 {
				d.T.Errorf("the other destination has %d events, want 2", got)
			}
		}
		keepsRows(edited(d, ".{aggregatetype}", ".trial.{aggregatetype}"))

		// Only the comparison reads the comments on publications.
		d.Exec("ALTER FUNCTION obj_description(oid, name) RENAME TO hidden")
		d.Do(0, replay, notCompared, "replayed 2 rows", rowsStay)
		d.Exec("ALTER FUNCTION hidden RENAME TO obj_description")
		d.Do(0, "prune --keep 1ms", "deleted 0 rows")

		d.Do(0, replay+edited(d, "interval: 100ms", "interval: 200ms")) // a harmless difference
		d.Expect("a1 a1 a2 a1 a2")
		d.AwaitDo(0, "prune --keep 1ms", "deleted 2 rows")
	})
}
