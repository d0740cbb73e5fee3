package compat

import (
	"slices"
	"strings"
	"testing"
)

// The release runs without the audit, so it keeps no totals. What it has sent is unknown to the audit, and is
// pruned as before.
func TestPruneWithTheAuditAfterAnUpgradeAndARollback(t *testing.T) {
	eachDeployment(t, thatRun(since(third)...), func(d deployment, old *version) {
		d.exec("alter table outbox alter written set default '2020-01-01'")
		d.ok(old, "init")
		for _, ids := range [][3]string{{"a1", "a2", "a3"}, {"b1", "b2", "b3"}} {
			d.publish(old, ids[0])

			d.database = "audit: true"
			bridge := d.run(today, "streaming")
			audits := func(id, verdict string) {
				d.insert(id)
				bridge.await(verdict, func() bool { return slices.Contains(d.ids(), id) && strings.Contains(d.ok(today, "audit"), verdict) })
			}
			audits(ids[1], "unknown for 2 rows")
			contains(d.T, d.ok(today, "prune", "--keep", "7d"), "deleted 2 rows")
			d.ok(today, "audit")
			audits(ids[2], "(1 row)\n")
			if old != latest { // there is no way back to it
				return
			}
			d.database = ""
			contains(d.T, d.ok(old, "prune", "--keep", "7d"), "deleted 1 row")
			bridge.stop().exits(0)
		}
	})
}
