package checks

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/replication"
)

const failoverGuide = " (docs/guides/high-availability.md)"

// checkFailover checks that the slot would outlive the promotion of each standby in the DSN.
func (c *checker) checkFailover(ctx context.Context) error {
	db := c.DB.Database
	failover, err := replication.ReadFailover(ctx, c.Conn, db.Slot)
	if errors.Is(err, replication.ErrNoSlot) {
		return nil // checkSlot has reported it
	}
	if err != nil {
		return err
	}
	if failover.On && db.SlotWithoutFailover {
		c.Add(finding.Warning, "failover", fmt.Sprintf("slot_without_failover is set, but slot %s has failover", db.Slot),
			"Patroni does not copy such a slot to its standbys", "stop every walferry", "walferry init")
	}
	if db.SlotWithoutFailover && db.RetentionSlot() != "" {
		c.Add(finding.Note, "retain", "is set beside slot_without_failover",
			"if Patroni copies the retention slot, it restarts a new standby server again and again. If not, that slot keeps all WAL on a former primary",
			"with Patroni, remove retain and the entries for "+db.RetentionSlot()+", and drop that slot on every server (docs/reference/earlier-versions.md#patroni)")
	}
	allHosts, err := c.DB.PG.AllHosts()
	if err != nil {
		return err
	}
	reported := 0
	for _, h := range readHosts(ctx, allHosts, &db) {
		if h.err != nil || h.standby {
			c.reportStandby(&h, failover)
			reported++
		}
	}
	return c.noteStandbys(ctx, failover, reported)
}

// reportStandby adds the findings about a host that is not known to be the primary. failover is that of the primary's slot.
func (c *checker) reportStandby(h *host, failover replication.Failover) {
	const harm = "after its promotion walferry stops until `walferry repair` has run, and events whose rows are deleted are lost"
	switch {
	case h.err != nil:
		c.Add(finding.Note, "standby", fmt.Sprintf("%s is not checked: %v", h.address, h.err), "it may lack the slot")
	case len(h.leftovers()) > 0:
		c.Add(finding.Warning, "standby", h.address+" "+h.risk(),
			"such a slot keeps all WAL there, and prevents new copies. Without a usable copy, "+harm,
			"run this on "+h.address+"; it does nothing on a primary:", dropLeftoversSQL(h.leftovers()))
	case h.risk() != "":
		c.Add(finding.Warning, "standby", h.address+" "+h.risk(), harm, c.copyAdvice(h, failover)...)
	default:
		c.OK("standby", "%s has a copy of slot %s", h.address, h.events.name)
		if h.events.Synced && !h.syncs {
			c.Add(finding.Note, "standby", h.address+" has sync_replication_slots = off",
				"unless something calls pg_sync_replication_slots() there, its copy keeps all WAL", "turn that setting on"+failoverGuide)
		}
		if !failover.On && !c.DB.Database.SlotWithoutFailover {
			c.Add(finding.Note, "standby", "the leader does not check the copy on "+h.address,
				"no alert fires if that copy is lost", "set slot_without_failover, which says that a tool copies the slot"+failoverGuide)
		}
		if failover.On {
			c.noteRetentionCopy(h)
		}
	}
}

// dropLeftoversSQL returns a statement that is safe on every server, although the live slots have the same names.
func dropLeftoversSQL(names []string) string {
	var literals []string
	for _, name := range names {
		literals = append(literals, pg.QuoteLiteral(name))
	}
	return "SELECT pg_catalog.pg_drop_replication_slot(slot_name) FROM pg_catalog.pg_replication_slots WHERE slot_name IN (" + strings.Join(literals, ", ") +
		") AND pg_catalog.pg_is_in_recovery() AND failover AND NOT synced;"
}

func (c *checker) noteRetentionCopy(h *host) {
	if c.DB.Database.RetentionSlot() == "" || h.retention.lack == "" {
		return
	}
	why := "its promotion would lose no event, but replays from the WAL would begin there"
	if h.retention.Temporary {
		why += `. Postgres completes the copy after retain has advanced the slot, and logs "could not synchronize replication slot" until then`
	}
	c.Add(finding.Note, "standby", h.address+" "+h.retention.lack, why+failoverGuide)
}

// standbysSQL counts the standbys of the server: one for each physical slot, and those that stream without a slot. A walsender that has a
// database is not that of a standby.
const standbysSQL = `select (select count(*) from pg_catalog.pg_replication_slots where slot_type = 'physical')
	+ (select count(*) from pg_catalog.pg_stat_replication r join pg_catalog.pg_stat_activity a using (pid)
		where a.datid is null and not exists (select from pg_catalog.pg_replication_slots where active_pid = r.pid))`

// noteStandbys adds a note if the slot does not wait for the server's standbys. It adds another if there are more of them than were reported,
// as when the DSN has one name that follows the primary.
func (c *checker) noteStandbys(ctx context.Context, failover replication.Failover, reported int) error {
	var standbys int
	var awaited string
	err := c.Conn.QueryRow(ctx, standbysSQL+", coalesce(current_setting('synchronized_standby_slots', true), '')").Scan(&standbys, &awaited)
	if err != nil {
		return fmt.Errorf("count the standbys: %w", err)
	}
	if failover.On && standbys > 0 && awaited == "" {
		c.Add(finding.Note, "synchronized_standby_slots", "is empty", "a promotion can lose transactions whose events are published",
			"without Patroni, list the physical slots of the standby servers that may be promoted"+failoverGuide)
	}
	if others := standbys - reported; others > 0 {
		c.Add(finding.Note, "standby", plural.Sprintf("%d standby server{|s} outside of the DSN {is|are} not checked", others),
			"if a standby without the slot is promoted, walferry stops until its slot is replaced",
			"if you copy the slot, add the standby server's address to the DSN as a second host, or that of each one if there are several. "+
				"An address that leads to the primary checks nothing"+failoverGuide)
	}
	return nil
}

// copyAdvice says how a standby gets a copy of a slot with this failover.
func (c *checker) copyAdvice(h *host, failover replication.Failover) []string {
	switch {
	case h.events.Temporary:
		return []string{
			`Postgres logs "could not synchronize replication slot" until the slot has advanced, so keep walferry running. ` +
				"If the server is idle, run this on the primary, and again after a minute:",
			"SELECT pg_catalog.pg_log_standby_snapshot();",
		}
	case failover.On && c.DB.Database.SlotWithoutFailover:
		return []string{"stop every walferry, run `walferry init`, and name the slot in Patroni's slots" + failoverGuide}
	case failover.On && h.syncs:
		return []string{"sync_replication_slots is on there, so wait a minute, and then read its log. " +
			"It names a missing setting, or another slot from its time as the primary" + failoverGuide}
	case failover.On:
		return []string{"give the standby sync_replication_slots = on, and the settings that go with it" + failoverGuide}
	case c.server.Version >= 170000:
		return []string{"name the slot in Patroni's slots" + failoverGuide + ". Postgres itself copies only slots that have failover, and this one has not"}
	}
	return []string{"name the slot in Patroni's slots" + failoverGuide + ". Postgres itself copies slots only from version 17 on"}
}
