package edits

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const staysUnsent = "its waiting events stay unsent"

// saidByConfigNew returns the notes and the warnings.
func saidByConfigNew(d *site.Deployment, flags string) string {
	p := d.Start(strings.Fields(fmt.Sprintf("config new -c %s/new.yaml --dsn %s --source %s %s", d.T.TempDir(), d.DSN, d.Source.Name, flags))...)
	p.Exit(0)
	return p.Output()
}

// advisedName returns the flag of the command that a warning prints.
func advisedName(d *site.Deployment, flags string) string {
	d.T.Helper()
	said := saidByConfigNew(d, flags)
	advice := regexp.MustCompile("warning .*" + staysUnsent + ".*`walferry config new( --name \\S+)`").FindStringSubmatch(said)
	if advice == nil {
		d.T.Fatalf("got no warning with a command:\n%s", said)
	}
	return advice[1]
}

func TestNamedFileContinuesAtAnotherAddress(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		moved := &site.Deployment{Site: d.Site, Broker: brokers.Webhook(d.Site)}
		flags := sameSink(moved) + " --table outbox --topic " + d.Topic()
		bridge := d.Run()
		bridge.AwaitState("streaming")
		if said := saidByConfigNew(d, flags); strings.Contains(said, staysUnsent) {
			d.T.Errorf("got a warning about a deployment that runs:\n%s", said)
		}
		bridge.Stop()
		d.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active AND slot_name = $1", d.Name)

		d.Write("a2")
		entry, file := configNew(d, flags+advisedName(d, flags), "only to the new destination")
		expectSameNames(d, entry)
		d.Do(0, "init --no-backfill --if-new"+file)
		run(d, file)
		moved.Expect("a2")
	})
}

// The new file cannot read the store that knows the name.
func TestNamedFileContinuesWithAnotherBroker(t *testing.T) {
	each(t, "wal-nats", func(d *site.Deployment) {
		d.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", d.Name)
		d.Write("a2")
		flags := "--sink file --url events --topic " + d.Topic()
		entry, file := configNew(d, flags+advisedName(d, flags))
		expectSameNames(d, entry)
		d.Do(1, "init"+file, "walferry run --adopt-slot")
		run(d, " --adopt-slot"+file)
		(&site.Deployment{Site: d.Site, Broker: brokers.File(d.Site)}).Expect("a2")
	})
}

func TestNamedScriptKeepsOneDeployment(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", d.Name)
		first, _ := configNew(d, "--name my-tests "+sameSink(d), staysUnsent)
		expectOwnNames(d, first)
		if blind, _ := configNew(d, "--name my-tests --sink file --dsn "+d.DSNOf("absent"), "could not be inspected"); blind.Slot != first.Slot {
			d.T.Errorf("without the database, got slot %s, want %s", blind.Slot, first.Slot)
		}
		for _, text := range []string{"a2", "a3", "a4"} {
			d.Dir = d.T.TempDir()
			entry, file := configNew(d, "--name my-tests --table outbox --sink file --url events --topic "+d.Topic())
			if entry.Name != "my-tests" || entry.Slot != first.Slot {
				d.T.Fatalf("got name %s and slot %s, want my-tests and %s", entry.Name, entry.Slot, first.Slot)
			}
			d.Do(0, "init --no-backfill --if-new"+file)
			publish(&site.Deployment{Site: d.Site, Broker: brokers.File(d.Site)}, text, text, strings.Fields("--admin-listen 127.0.0.1:0"+file)...)
		}
	})
}

func TestNamedFileHidesNoLostSlot(t *testing.T) {
	each(t, "wal-webhook wal-nats", func(d *site.Deployment) {
		d.Write("a2")
		dropSlot(d)
		entry, file := configNew(d, "--name "+d.Name+" "+sameSink(d))
		expectSameNames(d, entry)
		d.Do(gapCode, "init --no-backfill --if-new"+file, "walferry repair")
	})
}

func TestNamedFileTakesNoSlotOfAnotherName(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		unnamed, file := configNew(d, "--sink file") // its slot ends with _file
		d.Do(0, "init --no-backfill"+file)
		named, file := configNew(d, "--name file --sink file --url -")
		if named.Slot == unnamed.Slot || named.Publication == unnamed.Publication {
			d.T.Fatalf("got slot %s and publication %s of the name %s", named.Slot, named.Publication, unnamed.Name)
		}
		d.Do(0, "init --no-backfill"+file)
		configNew(d, "--name file --sink file --url -", "continues", "slot: "+named.Slot)

		for _, invalid := range []string{"", "Shop", "${NAME}"} {
			d.Do(64, "config new -c - --name="+invalid, "--name must be")
		}
	})
}
