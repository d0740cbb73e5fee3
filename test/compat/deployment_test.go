package compat

import (
	"encoding/json"
	"os"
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
	js jetstream.JetStream
}

const (
	pollingYAML  = "source: poll\n    poll: {interval: 20ms, lease: 2s}"
	switchedYAML = "slot: walferry_shop\n    publication: walferry"
)

// eachDeployment runs a parallel subtest for each source and store that came with the third release.
func eachDeployment(t *testing.T, test func(d deployment, name string)) {
	t.Parallel()
	for _, name := range []string{"wal-jetstream", "wal-postgres", "snapshot-jetstream", "status-postgres"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newDeployment(t, name), name)
		})
	}
}

func newDeployment(t *testing.T, name string) deployment {
	server := must(servers.NATS(t.Context(), servers.NATSOptions{}))(t)
	t.Cleanup(func() { server.Close() })
	conn := must(nats.Connect(server.URL()))(t)
	t.Cleanup(conn.Close)
	d := deployment{newWorld(t), must(jetstream.New(conn))(t)}
	d.nats, d.prefix, d.outbox = server.URL(), "shop.", "time_column: written, on_poison: dead_letter, park_keys: true"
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

// fill makes the latest release store a value of each format: a1 and z1 are delivered, b1! and b2 are open dead letters, c1! is discarded, and
// the database is paused.
func (d deployment) fill() {
	if d.source == "" {
		d.exec("insert into outbox (id, aggregatetype, aggregateid, type, status) values ('relayed', 'order', 'r', 'Placed', 'sent')")
		d.ok(latest, "init", "--backfill", "--where", "status = 'pending'")
	} else {
		d.ok(latest, "init")
	}
	d.insert("a1", "c1!", "b1!", "b2")
	d.publish(latest, "z1")
	bridge := d.run(latest, "streaming")
	d.start(latest, "dlq", "retry", "--discard", letterName.FindString(d.ok(latest, "dlq", "list", "--json"))).exits(1) // b1! stays open
	d.ok(latest, "settle", "--assume-delivered")
	bridge.stop().exits(0)
	d.ok(latest, "pause", "--reason", "maintenance")
}

func TestUpgradeOfOtherSourcesAndStores(t *testing.T) {
	eachDeployment(t, func(d deployment, _ string) {
		d.fill()
		d.deadLetters(today, "b1!", "b2")
		d.run(today, "paused").stop().exits(0)
		d.ok(today, "resume")
		d.insert("b3")
		d.publish(today, "z2")
		d.insert("b4")
		d.publish(latest, "z3")
		d.deadLetters(latest, "b1!", "b2", "b3", "b4")
		d.maxRecord = "8KiB"
		bridge := d.run(today, "streaming")
		d.ok(today, "dlq", "retry")
		bridge.stop().exits(0)
		d.deadLetters(latest)
		d.publish(today, "z4")
		if d.source != "" {
			d.ok(latest, "switch-to-wal")
			d.ok(today, "switch-to-wal") // it reads the border, and finds nothing left to do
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

// The release passes over rows while the table is rewritten, and its progress does not say so.
func TestUpgradeDoubtsAPolledTableThatWasRewritten(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, "snapshot-jetstream")
	d.ok(latest, "init")
	d.publish(latest, "a1")
	contains(t, d.ok(today, "prune", "--keep", "7d"), "deleted 1 row")
	d.publish(latest, "a2")
	d.exec("alter table outbox alter payload type json")
	contains(t, d.ok(today, "prune", "--keep", "7d"), "deleted 0 rows", "not known to be delivered")
	d.publish(today, "a3")
	contains(t, d.ok(today, "prune", "--keep", "7d"), "deleted 0 rows")
	d.ok(today, "reconcile", "--repair")
	contains(t, d.ok(today, "prune", "--keep", "7d"), "deleted 2 rows")
}

// dump is what a deployment has stored.
type dump struct {
	Tables  map[string][]string  // the rows as JSON
	Streams map[string][]message // the events, the dead letters, and the bucket
}

type message struct {
	Subject string
	Headers nats.Header
	Data    []byte
}

var (
	stateTables = []string{"walferry_state.checkpoints", "walferry_state.dead_letters", "walferry_state.writers", "walferry_poll.pollers"}
	streams     = []string{"walferry", "walferry_dead_letters", "KV_walferry_checkpoints"}
)

func (d deployment) messages(name string) (all []message) {
	d.Helper()
	stream := must(d.js.Stream(d.Context(), name))(d.T)
	state := stream.CachedInfo().State
	for next := uint64(1); uint64(len(all)) < state.Msgs; {
		m := must(stream.GetMsg(d.Context(), next, jetstream.WithGetMsgSubject(">")))(d.T)
		all, next = append(all, message{m.Subject, m.Header, m.Data}), m.Sequence+1
	}
	return all
}

func (d deployment) ids() (all []string) {
	for _, m := range d.messages("walferry") {
		all = append(all, m.Headers.Get("id"))
	}
	return all
}

func (d deployment) dump() dump {
	all := dump{map[string][]string{}, map[string][]message{}}
	for _, table := range stateTables {
		if d.text("select (to_regclass($1) is not null)::text", table) == "true" {
			var rows []string
			check(d.T, d.sql.QueryRow(d.Context(), "select array(select to_jsonb(t)::text from "+table+" t)").Scan(&rows))
			all.Tables[table] = rows
		}
	}
	for _, stream := range streams {
		if stream == "walferry" || d.top == "" {
			all.Streams[stream] = d.messages(stream)
		}
	}
	return all
}

// restore replaces all that is stored.
func (d deployment) restore(all dump) {
	for table, rows := range all.Tables {
		d.exec("delete from " + table)
		d.exec("insert into "+table+" overriding system value select r.* from unnest($1::text[]) j, jsonb_populate_record(null::"+table+", j::jsonb) r", rows)
	}
	for name, messages := range all.Streams {
		check(d.T, must(d.js.Stream(d.Context(), name))(d.T).Purge(d.Context()))
		for _, m := range messages {
			headers := nats.Header{}
			for name, values := range m.Headers {
				if !strings.HasPrefix(name, "Nats-") { // conditions on the stream as it was
					headers[name] = values
				}
			}
			must(d.js.PublishMsg(d.Context(), &nats.Msg{Subject: m.Subject, Header: headers, Data: m.Data}))(d.T)
		}
	}
}

func TestRecordedDeploymentsOpenWhole(t *testing.T) {
	eachDeployment(t, func(d deployment, name string) {
		path := "testdata/stored/" + latest.name + "-" + name + ".json"
		if *record {
			source := newDeployment(d.T, name)
			source.fill()
			if source.source != "" {
				source.ok(latest, "resume")
				source.ok(latest, "switch-to-wal")
				source.ok(latest, "pause", "--reason", "maintenance")
			}
			check(d.T, os.WriteFile(path, append(must(json.MarshalIndent(source.dump(), "", "\t"))(d.T), '\n'), 0o600))
		}
		var all dump
		check(d.T, json.Unmarshal(must(os.ReadFile(path))(d.T), &all))

		d.ok(today, "init")
		d.publish(today, "a1")
		got, want := d.messages("walferry")[0], all.Streams["walferry"][0]
		for header := range want.Headers {
			if differs := header == "walferry-position" || header == "Nats-Msg-Id"; got.Headers.Get(header) == "" ||
				!differs && got.Headers.Get(header) != want.Headers.Get(header) {
				d.Errorf("header %s: got %q, want %q", header, got.Headers.Get(header), want.Headers.Get(header))
			}
		}
		if got.Subject != want.Subject || string(got.Data) != string(want.Data) {
			d.Errorf("got the message %s %s, want %s %s", got.Subject, got.Data, want.Subject, want.Data)
		}

		d.restore(all)
		d.deadLetters(today, "b1!", "b2")
		hasValues(d.T, d.ok(today, "dlq", "list", "--json"), "", d.ok(latest, "dlq", "list", "--json"))
		status, doctor := d.start(today, "status"), d.start(today, "doctor")
		status.wait()
		doctor.wait()
		contains(d.T, status.output(), "maintenance")
		if strings.Contains(doctor.output(), "stored values") {
			d.Errorf("doctor cannot read a value: %s", doctor.output())
		}
	})
}
