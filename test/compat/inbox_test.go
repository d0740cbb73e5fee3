package compat

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

func (w *world) createBillingTables() {
	w.Helper()
	w.exec(`create table inbox (consumer text, id text, handled_at timestamptz default now(), primary key (consumer, id));
		create table invoices (id text, version text);
		create table deliveries (id text, version text)`)
}

// startBilling starts testdata/billing with the packages of v, as a static member of its group.
func (w *world) startBilling(v *version, member string) *process {
	w.Helper()
	binary, broker := must(v.program("billing"))(w.T), must(kafkaAddr())(w.T)
	return launch(w.T, binary, w.dir, w.dsn, broker, w.prefix, member, v.name)
}

// billingIsShared reports whether two members have partitions. The first to start could otherwise handle all events alone.
func (w *world) billingIsShared() bool {
	name := w.prefix + "billing"
	groups, _ := kadm.NewClient(must(kafkaClient())(w.T)).DescribeGroups(w.Context(), name) // the caller asks again

	working := 0
	for _, member := range groups[name].Members {
		if assigned, ok := member.Assigned.AsConsumer(); ok && len(assigned.Topics) > 0 {
			working++
		}
	}
	return working == 2
}

// A group has one member of each version, and both are killed under load. Each successor has the other version.
func TestTwoVersionsShareAnInboxWithSerialIDs(t *testing.T) {
	eachReleaseFrom(t, tenth, func(t *testing.T, old *version) {
		const rounds, each = 4, 300
		w := newWorld(t)
		w.createBillingTables()
		must(kadm.NewClient(must(kafkaClient())(t)).CreateTopic(t.Context(), 4, 1, nil, w.prefix+"events"))(t)
		w.ok(today, "init")
		bridge := w.run(today, "streaming")
		versions := [2]*version{old, today}
		for round := range rounds {
			a, b := w.startBilling(versions[round%2], "a"), w.startBilling(versions[1-round%2], "b")
			a.await("partitions for both members", w.billingIsShared)
			w.exec(`insert into outbox (id, aggregatetype, aggregateid, type, payload)
				select n, 'order', n % 40, 'Placed', json_build_object('n', n) from generate_series($1::int, $2) n`,
				round*each+1, (round+1)*each)
			want := round*each + each/2
			if round == rounds-1 {
				want = rounds * each
			}
			// A member reaches the events of this round only after the duplicates in their partition.
			a.await(fmt.Sprint(want, " invoices, and new ones of both versions"), func() bool {
				return w.text("select (count(distinct id) >= $1 and count(distinct version) filter (where id::int > $2) = 2)::text from invoices",
					want, round*each) == "true"
			})
			a.Kill()
			b.Kill()
		}
		bridge.stop().exits(0)

		if got, want := w.text("select count(*) || ' ' || count(distinct id) from invoices"), fmt.Sprint(rounds*each, rounds*each); got != want {
			t.Errorf("got the invoices and events %s, want %s", got, want)
		}
		const skippers = "select count(distinct d.version)::text from deliveries d join invoices i using (id) where d.version <> i.version"
		if got := w.text(skippers); got != "2" {
			t.Errorf("%s versions have skipped an event that the other has handled, want both", got)
		}
	})
}
