package edits

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// configNew writes a file for the deployment's database and source, and returns its entry and the flag for it.
func configNew(d *site.Deployment, flags string, says ...string) (config.Database, string) {
	d.T.Helper()
	path := filepath.Join(d.T.TempDir(), "new.yaml")
	d.Do(0, fmt.Sprintf("config new --dsn %s --source %s %s -c %s", d.DSN, d.Source.Name, flags, path), says...)
	text, err := os.ReadFile(path)
	d.Check(err)
	cfg, err := config.Parse(path, text, func(string) (string, bool) { return receiver.Secret, true })
	d.Check(err)
	return cfg.Databases[0], " -c " + path
}

// sameSink returns the flags of `config new` for the deployment's destination.
func sameSink(d *site.Deployment) string {
	kind, _, _ := strings.Cut(d.Broker.Keys().Sink, ":")
	return "--sink " + kind + " --url " + d.Broker.Address()
}

func expectOwnNames(d *site.Deployment, got config.Database) {
	d.T.Helper()
	if got.Name == d.Name || got.Slot == d.Name || got.Publication == "p" {
		d.T.Fatalf("got name %s, slot %s and publication %s, want others than the deployment's", got.Name, got.Slot, got.Publication)
	}
}

func expectSameNames(d *site.Deployment, got config.Database) {
	d.T.Helper()
	sameSlot := got.Slot == d.Name && got.Publication == "p"
	if got.Name != d.Name || sameSlot == d.Source.Polls {
		d.T.Fatalf("got name %s, slot %s and publication %s, want the deployment's", got.Name, got.Slot, got.Publication)
	}
}

func run(d *site.Deployment, file string) {
	d.Run(strings.Fields("--admin-listen 127.0.0.1:0" + file)...)
}

func TestANewFileForASecondDestination(t *testing.T) {
	each(t, "wal-webhook wal-kafka poll-webhook poll-nats", func(d *site.Deployment) {
		second := &site.Deployment{Site: d.Site, Broker: brokers.File(d.Site)}
		entry, file := configNew(d, "--table outbox --sink file --url events --topic "+d.Topic(), "second destination")
		expectOwnNames(d, entry)
		d.Do(0, "init --backfill --if-new"+file)
		run(d, file)
		publish(d, "a2", "a1 a2")
		second.Expect("a1 a2")

		if again, _ := configNew(d, "--sink file --url events"); again.Name != entry.Name || again.Slot != entry.Slot {
			d.T.Errorf("written again, the second file has %s and %s, want %s and %s", again.Name, again.Slot, entry.Name, entry.Slot)
		}
		if third, _ := configNew(d, "--sink file --url more"); third.Name == entry.Name || third.Name == d.Name {
			d.T.Errorf("a third file has the name %s", third.Name)
		}
	})
}

func TestANewFileForAnotherService(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		d.Exec("CREATE SCHEMA billing; CREATE TABLE billing.outbox (LIKE outbox INCLUDING ALL)")
		entry, file := configNew(d, sameSink(d)+" --table billing.outbox --topic billing", "another table")
		expectOwnNames(d, entry)
		d.Do(0, "init"+file)
		run(d, file)
		d.Exec(strings.Replace(site.InsertOutbox, "outbox", "billing.outbox", 1), "b", `"b1"`)
		publish(d, "a2", "a1 a2")
		d.ExpectIn("billing", "b1")
	})
}

func TestANewFileForTheSameDeployment(t *testing.T) {
	each(t, "wal-webhook wal-nats poll-nats", func(d *site.Deployment) {
		entry, _ := configNew(d, sameSink(d), "continues")
		expectSameNames(d, entry)
	})
}

func TestANewFileIfNoDestinationIsRecorded(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Exec("DELETE FROM walferry_state.checkpoints WHERE key LIKE '%/destination/1'")
		entry, _ := configNew(d, sameSink(d), "is not known", "For a second destination, set name: ")
		expectSameNames(d, entry)
		entry, _ = configNew(d, "--sink file")
		expectOwnNames(d, entry)
	})
}

func TestANewFileForARoleThatDoesNotExistYet(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		flags := "--sink webhook --url " + brokers.Webhook(d.Site).Address() + " --dsn " + d.DSNOf("absent")
		configNew(d, flags, "--admin-dsn")
		entry, _ := configNew(d, flags+" --admin-dsn "+d.DSN)
		expectOwnNames(d, entry)
	})
}
