package checks

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// standbyTimeout limits the check of one host, so that one which hangs leaves time for the other checks.
const standbyTimeout = 3 * time.Second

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
	return c.noteOtherStandbys(ctx, c.checkCopies(ctx, failover))
}

// checkCopies checks the copy of the slot on each standby in the DSN. It returns for how many hosts it has added a finding.
func (c *checker) checkCopies(ctx context.Context, failover replication.Failover) (reported int) {
	hosts := config.EachHost(c.Config)
	if len(hosts) < 2 {
		return 0
	}
	results := wait.Each(hosts, func(cfg *pgx.ConnConfig) (found finding.List) {
		host := fmt.Sprintf("%s:%d", cfg.Host, cfg.Port)
		switch standby, lack, err := c.lackOn(ctx, cfg); {
		case err != nil:
			found.Add(finding.Note, "standby", fmt.Sprintf("%s is not checked: %v", host, err), "it may lack the slot")
		case lack != "":
			found.Add(finding.Warning, "standby", host+" "+lack,
				"after its promotion walferry stops until `walferry repair` has run, and events whose rows are deleted are lost",
				c.copyAdvice(failover)...)
		case standby:
			found.OK("standby", "%s has a copy of slot %s", host, c.DB.Database.Slot)
		}
		return found
	})
	all := slices.Concat(results...)
	c.Take(all)
	return len(all)
}

// standbysSQL counts the standbys of the server: one for each physical slot, and those that stream without a slot. A walsender that has a
// database is not that of a standby.
const standbysSQL = `select (select count(*) from pg_catalog.pg_replication_slots where slot_type = 'physical')
	+ (select count(*) from pg_catalog.pg_stat_replication r join pg_catalog.pg_stat_activity a using (pid)
		where a.datid is null and not exists (select from pg_catalog.pg_replication_slots where active_pid = r.pid))`

// noteOtherStandbys adds a note if the server has more standbys than were reported, as when the DSN has one name that follows the primary.
func (c *checker) noteOtherStandbys(ctx context.Context, reported int) error {
	var standbys int
	if err := c.Conn.QueryRow(ctx, standbysSQL).Scan(&standbys); err != nil {
		return fmt.Errorf("count the standbys: %w", err)
	}
	if others := standbys - reported; others > 0 {
		c.Add(finding.Note, "standby", plural.Sprintf("%d standby server{|s} outside of the DSN {is|are} not checked", others),
			"if a standby without the slot is promoted, walferry stops until its slot is replaced",
			"run `walferry doctor` once with all hosts in the DSN (docs/guides/high-availability.md)")
	}
	return nil
}

// lackOn reports whether a host is a standby, and if so, what is wrong with its copy of the slot, or "".
func (c *checker) lackOn(ctx context.Context, cfg *pgx.ConnConfig) (standby bool, lack string, err error) {
	ctx, cancel := context.WithTimeout(ctx, standbyTimeout)
	defer cancel()
	conn, err := replication.ConnectSQL(ctx, cfg)
	if err != nil {
		return false, "", err
	}
	defer func() { _ = conn.Close(ctx) }() // it only read
	if err := conn.QueryRow(ctx, "select pg_is_in_recovery()").Scan(&standby); err != nil || !standby {
		return false, "", err
	}
	name := c.DB.Database.Slot
	failover, err := replication.ReadFailover(ctx, conn, name)
	switch {
	case errors.Is(err, replication.ErrNoSlot):
		return true, "lacks slot " + name, nil
	case err != nil:
		return true, "", err
	case failover.Temporary:
		return true, "has only a temporary copy of slot " + name + ", which stays so until walferry has read on", nil
	case failover.On && !failover.Synced:
		return true, "has a slot " + name + " from its time as the primary, which nobody advances: drop it there", nil
	}
	slot, err := replication.ReadSlot(ctx, conn, name)
	if err != nil {
		return true, "", err
	}
	if unusable := slot.Check(c.server.Database); unusable != nil {
		lack = "has a useless copy: " + unusable.Error()
	}
	return true, lack, nil
}

// copyAdvice says how a standby gets a copy of a slot with this failover.
func (c *checker) copyAdvice(failover replication.Failover) []string {
	const page = " (docs/guides/high-availability.md)"
	switch {
	case failover.On:
		return []string{
			"without Patroni: give the standby sync_replication_slots = on, and the settings that go with it" + page,
			"with Patroni, which does not copy a slot that has failover: set slot_without_failover, run `walferry init`, and name the slot in Patroni's slots",
		}
	case c.server.Version >= 170000:
		return []string{"name the slot in Patroni's slots" + page + ". Postgres itself copies only slots that have failover, and this one has not"}
	}
	return []string{"name the slot in Patroni's slots" + page + ". Postgres itself copies slots only from version 17 on"}
}
