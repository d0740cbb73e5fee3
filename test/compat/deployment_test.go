package compat

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// deployment is a world that publishes to JetStream, and keeps its state there or in Postgres.
type deployment struct {
	*world
	js   jetstream.JetStream
	url  string // of NATS
	name string // SOURCE-STORE
}

const (
	pollingYAML  = "source: poll\n    poll: {interval: 100ms, lease: 2s}"
	switchedYAML = "slot: walferry_shop\n    publication: walferry"
)

// eachDeployment runs a parallel subtest for each of the releases, with each source and store that came with the third.
func eachDeployment(t *testing.T, olds []*version, test func(d deployment, old *version)) {
	eachOf(t, olds, func(t *testing.T, old *version) {
		for _, name := range []string{"wal-jetstream", "wal-postgres", "snapshot-jetstream", "status-postgres"} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(newDeployment(t, name), old)
			})
		}
	})
}

// onJetStream lets the world publish to a new server.
func (w *world) onJetStream() deployment {
	server := must(servers.NATS(w.Context(), servers.NATSOptions{}))(w.T)
	w.Cleanup(func() { server.Close() })
	conn := must(nats.Connect(server.URL()))(w.T)
	w.Cleanup(conn.Close)
	w.sink = fmt.Sprintf("nats: {url: %q, stream: {max_bytes: 16MiB}}", server.URL())
	w.prefix = "shop."
	return deployment{world: w, js: must(jetstream.New(conn))(w.T), url: server.URL()}
}

func newDeployment(t *testing.T, name string) deployment {
	d := newWorld(t).onJetStream()
	d.name = name
	d.outbox = "time_column: written, on_poison: dead_letter, park_keys: true"
	d.exec("alter table outbox add status text not null default 'pending', add unique (n)")
	source, store, _ := strings.Cut(name, "-")
	if store == "postgres" {
		d.top = "state: {store: postgres}"
	}
	if source != "wal" {
		d.source, d.outbox = pollingYAML, d.outbox+", progress: {by: "+source+"}"
	}
	if source == "snapshot" {
		d.exec("alter table outbox add xid xid8 not null default pg_current_xact_id(); create index on outbox (xid)")
	}
	return d
}

// publish lets v run until the event with this id has arrived.
func (d deployment) publish(v *version, id string) {
	d.Helper()
	bridge := d.run(v, "streaming")
	d.insert(id)
	bridge.await("the event "+id, func() bool { return slices.Contains(d.ids(), id) })
	bridge.stop().exits(0)
}

var letterName = regexp.MustCompile(position.String() + `|row/\d+`)

// fill makes a release store a value of each format: a1 and z1 are delivered, b1! and b2 are open dead letters,
// c1! is discarded, and the database is paused.
func (d deployment) fill(old *version) {
	if d.source == "" {
		d.exec("insert into outbox (id, aggregatetype, aggregateid, type, status) values ('relayed', 'order', 'r', 'Placed', 'sent')")
		d.ok(old, "init", "--backfill", "--where", "status = 'pending'")
	} else {
		d.ok(old, "init")
	}
	d.insert("a1", "c1!", "b1!", "b2")
	d.publish(old, "z1")
	bridge := d.run(old, "streaming")
	d.start(old, "dlq", "retry", "--discard", letterName.FindString(d.ok(old, "dlq", "list", "--json"))).exits(1) // b1! stays open
	d.ok(old, "settle", "--assume-delivered")
	bridge.stop().exits(0)
	d.ok(old, "pause", "--reason", "maintenance")
}

func TestUpgradeOfOtherSourcesAndStores(t *testing.T) {
	eachDeployment(t, thatRun(since(third)...), func(d deployment, old *version) {
		d.fill(old)
		d.deadLetters(today, "b1!", "b2")
		d.run(today, "paused").stop().exits(0)
		d.ok(today, "resume")
		d.insert("b3")
		d.publish(today, "z2")
		d.insert("b4")
		d.publish(old, "z3")
		d.deadLetters(old, "b1!", "b2", "b3", "b4")
		d.maxRecord = "8KiB"
		bridge := d.run(today, "streaming")
		d.ok(today, "dlq", "retry")
		bridge.stop().exits(0)
		d.deadLetters(old)
		d.publish(today, "z4")
		if d.source != "" {
			d.ok(old, "switch-to-wal")
			d.ok(today, "switch-to-wal") // it reads the cutover, and finds nothing left to do
			d.source = switchedYAML
		}
		d.publish(today, "z5")
		bridge = d.run(today, "streaming")
		d.ok(today, "reconcile", "--repair")
		bridge.stop().exits(0)
		if got, want := strings.Join(d.ids(), " "), "a1 z1 z2 z3 b1! b2 b3 b4 z4 z5"; got != want {
			d.Errorf("got the events %s, want %s", got, want)
		}
	})
}

// The third release passes over rows while the table is rewritten, and its progress does not say so.
func TestUpgradeDoubtsAPolledTableThatWasRewritten(t *testing.T) {
	onlyRelease(t, third, func(t *testing.T, old *version) {
		d := newDeployment(t, "snapshot-jetstream")
		d.ok(old, "init")
		d.publish(old, "a1")
		contains(t, d.ok(today, "prune", "--keep", "7d"), "deleted 1 row")
		d.publish(old, "a2")
		d.exec("alter table outbox alter payload type json")
		contains(t, d.ok(today, "prune", "--keep", "7d"), "deleted 0 rows", "not known to be delivered")
		d.publish(today, "a3")
		contains(t, d.ok(today, "prune", "--keep", "7d"), "deleted 0 rows")
		d.ok(today, "reconcile", "--repair")
		contains(t, d.ok(today, "prune", "--keep", "7d"), "deleted 2 rows")
	})
}

// Later releases store the trigger with their progress, so a rewrite that has kept it is no reason for a doubt.
func TestUpgradeTrustsTheTriggerOfAPolledTable(t *testing.T) {
	eachReleaseFrom(t, fourth, func(t *testing.T, old *version) {
		d := newDeployment(t, "snapshot-jetstream")
		d.ok(old, "init")
		d.publish(old, "a1")
		d.exec("alter table outbox alter payload type json")
		contains(t, d.ok(today, "prune", "--keep", "7d"), "deleted 1 row")
	})
}
