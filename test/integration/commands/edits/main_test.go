// Package edits tests files that differ from the deployment in their database.
package edits

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// gapCode is the exit code for a refusal that polling accepts with --accept-gap.
const gapCode = 67

var destinations = map[string]func(*site.Site) site.Broker{
	"kafka":   brokers.Kafka,
	"nats":    brokers.JetStream,
	"natspg":  func(s *site.Site) site.Broker { return stateInPostgres{brokers.JetStream(s)} },
	"webhook": brokers.Webhook,
}

// stateInPostgres is a broker that does not keep the checkpoint, so that only its address identifies it.
type stateInPostgres struct{ site.Broker }

func (b stateInPostgres) Keys() site.Keys {
	keys := b.Broker.Keys()
	keys.Top = "state: {store: postgres}"
	return keys
}

// each runs a test for cells such as wal-kafka. Its deployment has published a1, and is stopped.
func each(t *testing.T, cells string, test func(*site.Deployment)) {
	t.Parallel()
	for cell := range strings.FieldsSeq(cells) {
		t.Run(cell, func(t *testing.T) {
			t.Parallel()
			source, destination, _ := strings.Cut(cell, "-")
			s := site.New(t)
			d := &site.Deployment{Site: s, Source: site.WAL, Broker: destinations[destination](s)}
			if source == "poll" {
				d.Source = site.Polling
			}
			d.SetUp()
			publish(d, "a1", "a1")
			test(d)
		})
	}
}

// publish writes an event, and runs walferry until the broker has all that is wanted.
func publish(d *site.Deployment, text, want string, flags ...string) {
	d.T.Helper()
	d.Write(text)
	bridge := d.Run(flags...)
	d.Expect(want)
	bridge.Stop()
}

// edited writes a copy of the configuration with pairs of replacements, and returns the flag for it.
func edited(d *site.Deployment, replacements ...string) string {
	text, err := os.ReadFile(d.Path)
	d.Check(err)
	path := filepath.Join(d.Dir, "edited.yaml")
	d.Check(os.WriteFile(path, []byte(strings.NewReplacer(replacements...).Replace(string(text))), 0o600))
	return " -c " + path
}

// stored returns what walferry keeps in the database, and the names of its objects.
func stored(d *site.Deployment) string {
	return d.Query(`SELECT concat_ws(' ',
		(SELECT string_agg(concat(schemaname, '.', tablename, query_to_xml(format('TABLE %I.%I', schemaname, tablename), false, true, '')), ' ' ORDER BY schemaname, tablename)
			FROM pg_tables WHERE schemaname NOT IN ('pg_catalog', 'information_schema')),
		(SELECT string_agg(concat(slot_name, confirmed_flush_lsn), ' ' ORDER BY slot_name) FROM pg_replication_slots WHERE database = current_database()),
		(SELECT string_agg(concat(pubname, obj_description(oid)), ' ' ORDER BY pubname) FROM pg_publication))`)
}

// expectRefusal checks that each command refuses a file with these words, and that none changes anything.
func expectRefusal(d *site.Deployment, file string, says ...string) {
	d.T.Helper()
	code := 1
	if d.Source.Polls {
		code = gapCode
	}
	before := stored(d)
	for _, command := range []string{"init --backfill --if-new", "run", "repair --yes --backfill", "settle --assume-delivered", "prune --keep 1s", "drop --yes"} {
		d.Do(code, command+file, says...)
	}
	d.Do(1, "doctor"+file, says...)
	d.Do(1, "reload"+file, says...)
	status := d.Start(strings.Fields("status" + file)...)
	status.Exit(status.Wait(), says...)
	if after := stored(d); after != before {
		d.T.Errorf("a refused file has changed the database: got\n%s\nwant\n%s", after, before)
	}
}
