package volume

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// sliceRows rows of one minute make a slice.
const sliceRows = 100_000

// awaitAudits waits until a bridge has stored the results of n audits or slices.
func (o *agedOutbox) awaitAudits(bridge *site.Process, n int) {
	site.Await(o.T, "the audits", func() error {
		if got := strings.Count(bridge.Output(), `"audited"`); got < n {
			return fmt.Errorf("got %d, want %d", got, n)
		}
		return nil
	})
}

// sendSlices leaves a table with a slice for each of the last days, which no audit has seen.
func (o *agedOutbox) sendSlices(days time.Duration) {
	for i := range days {
		age := o.now.Sub(o.now.Add(-(days - i) * day).Truncate(time.Minute))
		o.insert(sliceRows, age, 10*time.Microsecond)
	}
	o.withBlindBridge(func() {})
}

func TestTheFirstAuditAfterATakeoverReadsTheRecentRows(t *testing.T) {
	t.Parallel()
	takeOver := func(old int) (*agedOutbox, cost) {
		o := newAgedOutbox(t, servers.NewestPostgres, "id")
		o.create()
		o.configure(withAudit)
		o.insert(old, 7*day, 6*day/time.Duration(old))
		o.sendAndAudit()
		return o, costOf(o.Site, func() {
			leader := o.Run()
			o.awaitAudits(leader, 1)
			standby := o.Run()
			standby.AwaitState("standby")
			o.insert(1000, time.Until(o.now), time.Microsecond)
			leader.Kill()
			standby.AwaitState("streaming", fmt.Sprint("verified_rows:", float64(old+1000)))
			standby.Stop()
		})
	}
	_, small := takeOver(101_000)
	o, large := takeOver(1_010_000)
	o.expectAtMostTwice(small, large)
}

func TestAPassContinuesAfterAKill(t *testing.T) {
	eachAgeColumn(t, func(o *agedOutbox) {
		o.create(30*day, -day)
		o.configure(withAudit)
		o.own("outbox_1", "outbox_rest")
		o.Exec("INSERT INTO outbox (id) VALUES ('f0000000-0000-4000-8000-000000000000')") // undated, and expected
		o.insert(10, 10*day, 0)
		o.sendSlices(4)

		o.configure(withAudit, site.Keys{Database: "keep: 7d"})
		bridge := o.Run()
		status := bridge.AwaitState("streaming", "uncompared_rows:400010", "verified_rows:0", "pruned:")
		if strings.Contains(fmt.Sprint(status), "pass_ended") {
			o.T.Errorf("got %v, want keep to run before the pass ends", status)
		}
		o.awaitAudits(bridge, 3) // the recent rows, and two slices
		bridge.Kill()
		o.addPartition(2, -day, -2*day)

		got := costOf(o.Site, func() {
			o.withBridge(func(bridge *site.Process) {
				bridge.AwaitState("streaming", "uncompared_rows:0", "verified_rows:400000", "undated_rows:1", "pass_ended")
				o.AwaitDo(0, "status", "the last pass over all rows ended at")
			})
		})
		o.T.Logf("Postgres has read %d rows for the rest of the pass", got.rows)
		if got.rows > 5*sliceRows { // a scan in the background reads each index entry twice
			o.T.Errorf("got %+v, want the rows of two slices", got)
		}
	})
}

func TestAPassFindsRowsThatAreInNoPeriod(t *testing.T) {
	t.Parallel()
	for want, value := range map[string]func(*agedOutbox) string{
		"unsent_rows:1":  func(o *agedOutbox) string { return o.value(36 * time.Hour) },
		"undated_rows:1": func(*agedOutbox) string { return "'f0000000-0000-4000-8000-000000000000'" },
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			o := newAgedOutbox(t, servers.NewestPostgres, "id")
			o.create(3*day, 40*time.Hour)
			o.addPartition(2, 30*time.Hour, 0)
			o.Exec("ALTER TABLE outbox DETACH PARTITION outbox_rest")
			o.configure(withAudit)
			o.sendSlices(2)
			o.Exec("INSERT INTO outbox_rest (id) VALUES (" + value(o) + ")")
			o.Exec("ALTER TABLE outbox ATTACH PARTITION outbox_rest DEFAULT")
			for range 2 { // the audits after a restart do not end the finding
				o.withBridge(func(bridge *site.Process) {
					o.awaitAudits(bridge, 1)
					bridge.AwaitState("streaming", want, "verified_rows:200000")
				})
			}
		})
	}
}

func TestBackdatedRowsAreNotVerifiedBeforeTheyAreCompared(t *testing.T) {
	t.Parallel()
	o := newAgedOutbox(t, servers.NewestPostgres, "at")
	o.create()
	o.configure(withAudit)
	o.insert(110_000, 2*day, time.Millisecond)
	o.sendAndAudit()
	o.insert(7, 2*day, 0)
	o.insert(3, 10*time.Minute, 0) // like a late commit, which does not wait for a pass
	o.withBlindBridge(func() {})
	o.withBridge(func(bridge *site.Process) {
		bridge.AwaitState("streaming", "uncompared_rows:7", "verified_rows:110003")
		o.Do(0, "audit --json", `"uncompared_rows": 0`, `"verified_rows": 110010`)
	})
}

func TestTheAuditOfRecentRowsFollowsLocalTimes(t *testing.T) {
	t.Parallel()
	for zone, behindUTC := range map[string]time.Duration{"New York": 5 * time.Hour, "UTC": 0, "Tokyo": -9 * time.Hour} {
		t.Run(zone, func(t *testing.T) {
			t.Parallel()
			o := newAgedOutbox(t, servers.NewestPostgres, "at")
			o.Exec(`CREATE TABLE outbox (id uuid, at timestamp, aggregatetype text DEFAULT 'order', aggregateid text DEFAULT 'k', payload json DEFAULT '1')
				PARTITION BY RANGE (at); CREATE TABLE outbox_rest PARTITION OF outbox DEFAULT; CREATE INDEX ON outbox (at);
				ALTER DATABASE ` + o.Name + ` SET timezone = 'UTC'`)
			o.configure(withAudit)
			o.insert(102_000, behindUTC+8*time.Hour+10*time.Minute, 8*time.Hour/102_000)
			o.sendAndAudit()

			o.insert(100, behindUTC+5*time.Minute, time.Millisecond)
			o.withBlindBridge(func() {})
			got := costOf(o.Site, func() {
				o.withBridge(func(bridge *site.Process) { bridge.AwaitState("streaming", "verified_rows:102100") })
			})
			if got.rows > 10_000 {
				t.Errorf("got %+v, want at most 10,000 rows", got)
			}

			o.Exec("ALTER TABLE outbox DETACH PARTITION outbox_rest")
			o.Exec("INSERT INTO outbox_rest (id, at) VALUES (gen_random_uuid(), now() - $1::interval)", behindUTC)
			o.Exec("ALTER TABLE outbox ATTACH PARTITION outbox_rest DEFAULT")
			o.withBridge(func(bridge *site.Process) { bridge.AwaitState("streaming", "unsent_rows:1") })
		})
	}
}
