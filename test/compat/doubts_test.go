package compat

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// newPartitionedWorld has the same OIDs in each run, because the stored parts name them.
func newPartitionedWorld(t *testing.T) *world {
	w := newWorldOnNewServer(t)
	w.exec(`alter table outbox rename to plain;
		create table outbox (like plain including defaults, primary key (id)) partition by range (id);
		create table outbox_all partition of outbox default`)
	w.outbox = "time_column: written"
	return w
}

// recordDoubts lets a release note the topic of a backfill, and a partition that was attached with a row that
// the slot has not sent.
func recordDoubts(t *testing.T, old *version) stateRecording {
	w := newPartitionedWorld(t)
	w.insert("a1")
	w.ok(old, "init", "--backfill")
	w.catchUp(old).exits(0)
	w.exec(`alter table outbox detach partition outbox_all;
		insert into outbox_all values ('b1', 'order', 'b', 'Placed', '{}');
		alter table outbox attach partition outbox_all default`)
	w.insert("a2")
	w.catchUp(old).exits(0)
	return w.recordState()
}

// Nothing has happened to this partition or to a topic here, so only the recorded values can give the reasons
// for a doubt.
func TestRecordedPartsAndTopicsKeepTheirDoubts(t *testing.T) {
	eachOf(t, since(fourth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "doubts", func() stateRecording { return recordDoubts(t, old) })
		contains(t, r.State["/parts/1"], `"added"`, `"file"`, `"link"`)
		w := newPartitionedWorld(t)
		r = w.adoptState(r)
		w.ok(today, "init")
		w.insert("z1")
		w.catchUp(today).exits(0)
		doctor := func() string {
			p := w.start(today, "doctor", "--json")
			p.Wait()
			return p.Stdout()
		}
		const attached = "public.outbox_all may have rows that the slot did not send"
		deleted := "topic " + w.prefix + "events was deleted after it had acknowledged events"

		w.storeAll(r.values(t, "/streak/1"))
		w.continueCheckpoint(r)
		if before := doctor(); strings.Contains(before, attached) || strings.Contains(before, deleted) {
			t.Fatalf("doctor has a doubt without the recorded values: %s", before)
		}

		w.storeAll(r.values(t, "/parts/1"))
		contains(t, doctor(), attached)
		w.insert("z2")
		w.catchUp(today).exits(0)
		contains(t, doctor(), attached)

		w.storeAll(r.values(t, "/topic/1/"))
		contains(t, doctor(), deleted)
		w.run(today, "streaming")
		contains(t, w.ok(today, "prune", "--keep", "7d"), deleted, "deleted 0 rows")
	})
}

// newExcludingWorld has a version of Postgres whose publications can exclude a table without a trace.
func newExcludingWorld(t *testing.T) *world {
	pg := site.PostgresOf(t, "19", servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}})
	w := worldIn(t, pg.DSN("postgres"))
	w.outbox = "time_column: written"
	return w
}

// recordExcludable lets a release read a publication FOR ALL TABLES, and a person settle the early row.
func recordExcludable(t *testing.T, old *version) stateRecording {
	w := newExcludingWorld(t)
	w.exec("create publication walferry for all tables with (publish = 'insert')")
	w.ok(old, "init")
	w.skipTo(earlyTransaction)
	w.insert("a1")
	bridge := w.run(old, "streaming")
	w.ok(old, "settle", "--assume-delivered")
	bridge.stop().exits(0)
	return w.recordState()
}

// This publication lists its table, so only the recorded values keep the late row, and release the early one.
func TestRecordedExcludableTableKeepsItsUnsettledRows(t *testing.T) {
	eachOf(t, since(sixth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "excludable", func() stateRecording { return recordExcludable(t, old) })
		w := newExcludingWorld(t)
		r = w.adoptState(r)
		w.ok(today, "init")
		w.skipTo(earlyTransaction)
		w.insert("a1")
		w.skipTo(lateTransaction)
		w.insert("b1")
		w.catchUp(today).exits(0)
		w.storeAll(r.values(t, "/streak/1", "/parts/1", "/settled/1"))
		w.continueCheckpoint(r)
		w.run(today, "streaming")
		contains(t, w.ok(today, "prune", "--keep", "7d"), "deleted 1 row", "FOR ALL TABLES")
	})
}

// The release sends b1 to the topic of invoices, and the edit is taken back before the upgrade.
func TestAnEditDuringARollbackKeepsItsRowsInDoubt(t *testing.T) {
	eachReleaseFrom(t, fifth, func(t *testing.T, old *version) {
		w := newWorldOnNewServer(t)
		byType := "topic: '" + w.prefix + "{aggregatetype}'"
		w.outbox = "time_column: written"
		w.routing = byType
		w.ok(today, "init")
		w.catchUp(today).exits(0)
		w.routing = "topic: " + w.prefix + "invoice"
		w.insert("b1")
		w.catchUp(old).exits(0)
		w.routing = byType
		w.catchUp(old).exits(0)
		bridge := w.run(today, "streaming")
		w.insert("c1")
		w.awaitConfirmed(bridge)
		must(kadm.NewClient(must(kafkaClient())(t)).DeleteTopic(t.Context(), w.prefix+"invoice"))(t)
		bridge.await("the deletion", func() bool { return strings.Contains(w.says(today, "doctor"), "invoice was deleted") })
		w.ok(today, "prune", "--keep", "7d")
		if got := w.text("select coalesce(string_agg(id, ' '), '') from outbox"); got != "b1" {
			t.Errorf("prune has left %q, want b1", got)
		}
	})
}
