package volume

import (
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestTheWorkIsLinearWithEachIndex(t *testing.T) {
	t.Parallel()
	const rows = 60_000
	for name, indexes := range map[string]string{
		"descending":  "CREATE INDEX ON outbox (at DESC)",
		"nulls last":  "CREATE INDEX ON outbox (at DESC NULLS LAST)",
		"nulls first": "CREATE INDEX ON outbox (at NULLS FIRST, id)",
		"both kinds":  "CREATE INDEX ON outbox (at DESC NULLS LAST); CREATE INDEX ON outbox (at)",
		// Postgres attaches the existing index to that of the parent.
		"partitions differ": "CREATE INDEX ON outbox_1 (at DESC NULLS LAST); CREATE INDEX ON outbox (at)",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newAgedOutbox(t, servers.NewestPostgres, "at")
			o.create(30*day, 0)
			o.Exec("DROP INDEX outbox_at_idx;" + indexes)
			o.configure(withAudit)
			o.insert(rows, 10*day, time.Second)
			o.insert(10, day, time.Second)
			o.withBlindBridge(func() {})
			audit := costOf(o.Site, func() {
				o.withBridge(func(bridge *site.Process) { bridge.AwaitState("streaming", "verified_rows:60010") })
			})
			prune := o.prune(0, "deleted 60000 rows")
			t.Logf("the audit has read %d rows, and prune %d", audit.rows, prune.rows)
			if audit.rows > 5*rows || prune.rows > 5*rows {
				t.Error("want at most five reads for each row")
			}
		})
	}
}
