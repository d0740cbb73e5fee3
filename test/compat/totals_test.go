package compat

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
	"time"
)

// auditReport is what must not change when another version audits the same rows.
type auditReport struct {
	Verified int `json:"verified_rows"`
	Unknown  int `json:"unknown_rows"`
	Unsent   []struct {
		Table    string
		From, To time.Time
		Rows     int
	}
}

// audit returns the result of `walferry audit`, which needs a running bridge.
func (w *world) audit(v *version) auditReport {
	w.Helper()
	p := w.start(v, "audit", "--json")
	p.Wait() // unsent rows are an error
	return parseJSON[[1]auditReport](w.T, p.Stdout())[0]
}

func (w *world) auditsAs(v *version, want auditReport) {
	w.Helper()
	if got := w.audit(v); !reflect.DeepEqual(got, want) {
		w.Fatalf("the audit of %s: got %+v, want %+v", v.name, got, want)
	}
}

// publishInYear commits a row with that age, and waits until the audit of v has verified so many rows.
func (w *world) publishInYear(v *version, bridge *process, id string, year, verified int) {
	w.Helper()
	w.exec(`insert into outbox (id, aggregatetype, aggregateid, type, payload, written)
		values ($1, 'order', $2, 'Placed', $3, $4)`,
		id, id[:1], payload(id), time.Date(year, time.June, 1, 0, 0, 0, 0, time.UTC))
	bridge.await(fmt.Sprint(verified, " verified rows"), func() bool { return w.audit(v).Verified == verified })
}

// makeUnsent changes a row so that the audit of v takes it for one that was not sent.
func (w *world) makeUnsent(v *version, id string) {
	w.Helper()
	change := "id = upper(id)"
	if v == fourth { // it does not tell a changed row from an unsent one
		change = "payload = '{}'"
	}
	w.exec("update outbox set "+change+" where id = $1", id)
}

// fillTotals lets a release verify a1 and a2 by its totals, verify b1 only by a correction, and report c1 as
// unsent. Its bridge still runs.
func (w *world) fillTotals(old *version) *process {
	w.database = "audit: true"
	w.ok(old, "init")
	bridge := w.run(old, "streaming")
	w.publishInYear(old, bridge, "a1", 2020, 1)
	w.publishInYear(old, bridge, "a2", 2020, 2)
	w.publishInYear(old, bridge, "b1", 2021, 3)
	w.makeUnsent(old, "b1")
	w.ok(old, "settle", "--assume-delivered")
	w.publishInYear(old, bridge, "c1", 2022, 4)
	w.makeUnsent(old, "c1")
	bridge.await("the unsent row", func() bool { return len(w.audit(old).Unsent) == 1 })
	return bridge
}

func TestAuditContinuesAfterAnUpgradeAndARollback(t *testing.T) {
	eachDeployment(t, thatRun(since(fourth)...), func(d deployment, old *version) {
		bridge := d.fillTotals(old)
		want := d.audit(old)
		bridge.stop().exits(0)

		bridge = d.run(today, "streaming")
		d.auditsAs(today, want)
		want.Verified++
		d.publishInYear(today, bridge, "a3", 2020, want.Verified)
		contains(d.T, d.start(today, "prune", "--keep", "7d").exits(0).Stdout(), "deleted 4 rows")
		if got := d.text("select string_agg(lower(id), ' ') from outbox"); got != "c1" {
			d.Errorf("got the rows %s after prune, want the unsent c1", got)
		}
		d.publishInYear(today, bridge, "a4", 2020, 1)
		bridge.stop().exits(0)

		d.run(old, "streaming")
		want.Verified = 1
		d.auditsAs(old, want)
	})
}

func TestARepairEndsTheAlarmOfAReleaseAboutAChangedRow(t *testing.T) {
	onlyRelease(t, fourth, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.outbox = "time_column: written"
		w.fillTotals(old).stop().exits(0)
		w.run(today, "streaming")
		contains(t, w.ok(today, "repair", "--yes"), "no row is missing", "deleted, or altered since")
		w.ok(today, "audit")
		w.delivered("a1", "a2", "b1", "c1")
	})
}

// newAuditedWorld has the same catalog in each run, because the totals name its rows.
func newAuditedWorld(t *testing.T, source string) *world {
	w := newWorldOnNewServer(t)
	w.exec("alter table outbox add status text not null default 'pending', add unique (n); create index on outbox (written)")
	w.outbox = "time_column: written"
	w.database = "audit: true"
	if source != "wal" {
		w.source = pollingYAML
		w.outbox += ", progress: {by: " + source + "}"
	}
	return w
}

// needsRecentTotals reports whether the totals of a slot are incomplete without their recent rows.
func needsRecentTotals(state map[string]string) bool {
	var complete, recent struct{ Serial, Extends int }
	_ = json.Unmarshal([]byte(state["/totals/1"]), &complete) // a missing value stays zero
	_ = json.Unmarshal([]byte(state["/totals/1/recent"]), &recent)
	return recent.Serial > 0 && recent.Extends == complete.Serial
}

func recordTotals(t *testing.T, old *version, source string) stateRecording {
	w := newAuditedWorld(t, source)
	bridge := w.fillTotals(old)
	for verified := 4; source == "wal" && !needsRecentTotals(w.state()); verified++ {
		w.publishInYear(old, bridge, fmt.Sprint("d", verified), 2023, verified)
	}
	bridge.stop().exits(0)
	return w.recordState("outbox", "walferry_poll.pollers")
}

// restoreTotals makes the world look as if the release had run in it.
func (w *world) restoreTotals(r stateRecording) {
	if w.source != "" {
		contains(w.T, r.Tables["walferry_poll.pollers"][0], `"totals"`)
		w.ok(today, "init")
		w.restoreTables(r.Tables)
		w.storeAll(r.values(w.T, "/poll/1", "/corrections/1", "/audit/1"))
		return
	}
	if !needsRecentTotals(r.State) {
		w.Fatal("the recording has no recent totals")
	}
	w.restoreTables(r.Tables)           // before the slot exists, which would count the rows again
	w.ok(today, "init", "--accept-gap") // so that it neither asks about the rows nor leaves them out
	w.storeAll(r.values(w.T, "/totals/1", "/totals/1/recent", "/corrections/1", "/audit/1", "/streak/1"))
	w.continueCheckpoint(r)
}

func TestRecordedTotalsGiveTheSameAudit(t *testing.T) {
	eachOf(t, since(fourth), func(t *testing.T, old *version) {
		for _, source := range []string{"wal", "status"} {
			t.Run(source, func(t *testing.T) {
				t.Parallel()
				r := recordingOf(t, old, "totals-"+source, func() stateRecording { return recordTotals(t, old, source) })
				want := parseJSON[auditReport](t, r.State["/audit/1"])
				if want.Verified < 3 || len(want.Unsent) != 1 {
					t.Fatalf("got the recorded report %+v, want verified rows and an unsent one", want)
				}
				w := newAuditedWorld(t, source)
				w.restoreTotals(w.adoptState(r))

				status := w.start(today, "status", "--json")
				status.Wait() // no bridge runs
				hasValues(t, status.Stdout(), "[].audit", withoutFields(t, r.State["/audit/1"], "version"))
				w.run(today, "streaming")
				w.auditsAs(today, want)
			})
		}
	})
}

// alterTimes moves all rows to another period. It has the same transaction in each run, because the audit notices a change by that.
func (w *world) alterTimes() {
	w.skipTo(earlyTransaction)
	w.exec("alter table outbox alter written type timestamptz using written + interval '1 year'")
}

// recordAlteredColumn lets a release find one unsent row among three, whose time column was altered.
func recordAlteredColumn(t *testing.T, old *version) stateRecording {
	w := newAuditedWorld(t, "status")
	w.ok(old, "init")
	bridge := w.run(old, "streaming")
	w.publishInYear(old, bridge, "a1", 2020, 1)
	w.publishInYear(old, bridge, "a2", 2020, 2)
	bridge.stop().exits(0)
	w.exec(`insert into outbox (id, aggregatetype, aggregateid, type, written, status)
		select 'b1', 'order', 'b', 'Placed', written, status from outbox limit 1`)
	w.alterTimes()
	bridge = w.run(old, "streaming")
	bridge.await("the unsent row", func() bool { return len(w.audit(old).Unsent) == 1 })
	bridge.stop().exits(0)
	return w.recordState("outbox", "walferry_poll.pollers")
}

// Without the recorded flag, all three rows would be a surplus of their new period.
func TestRecordedFlagOfAnAlteredColumnLimitsTheAlarm(t *testing.T) {
	eachOf(t, since(sixth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "altered", func() stateRecording { return recordAlteredColumn(t, old) })
		w := newAuditedWorld(t, "status")
		w.alterTimes()
		w.restoreTotals(w.adoptState(r))
		w.run(today, "streaming")
		if got := w.audit(today); len(got.Unsent) != 1 || got.Unsent[0].Rows != 1 {
			t.Errorf("got the audit %+v, want one unsent row", got)
		}
	})
}
