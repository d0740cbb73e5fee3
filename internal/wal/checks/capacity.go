package checks

import (
	"context"
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/lib/finding"
)

// capacity compares a server's slots or walsenders with what all entries of the configuration need there.
type capacity struct {
	setting  string
	noun     string
	limit    int
	used     int // by anybody
	lacking  int // what the entries need, and do not have yet
	spare    int // what they need only at times
	spareFor string
}

func (c capacity) free() int { return c.limit - c.used }

func (c capacity) tooLow() bool { return c.free() < c.lacking }

// capacitySQL takes the names of all slots, and of those that are streamed. It leaves out walferry's walsenders without a slot, because
// those are the spare ones. It also leaves out the temporary slots of checks, which may run beside this one.
const capacitySQL = `/* walferry:capacity */ select current_setting('max_replication_slots')::int, count(*),
		count(*) filter (where slot_name = any($1::name[])),
		current_setting('max_wal_senders')::int,
		(select count(*) from pg_catalog.pg_stat_replication
			where application_name not like 'walferry%' and application_name <> current_setting('application_name')
				or pid in (select active_pid from pg_catalog.pg_replication_slots)),
		count(*) filter (where slot_name = any($2::name[]) and active)
	from pg_catalog.pg_replication_slots where not (temporary and starts_with(slot_name::text, 'walferry_check_'))`

func (c *checker) readCapacity(ctx context.Context) error {
	c.slots = capacity{setting: "max_replication_slots", noun: "replication slots", spare: 1, spareFor: "replay and repair need one while they run"}
	c.walsenders = capacity{
		setting: "max_wal_senders", noun: "walsenders", spare: len(c.Slots.Streamed) + 1,
		spareFor: "the audit and a standby instance briefly need another one for each database, and a command needs one",
	}
	all := slices.Concat(c.Slots.Streamed, c.Slots.Retention)
	var existing, active int
	err := c.Conn.QueryRow(ctx, capacitySQL, all, c.Slots.Streamed).
		Scan(&c.slots.limit, &c.slots.used, &existing, &c.walsenders.limit, &c.walsenders.used, &active)
	if err != nil {
		return fmt.Errorf("count the slots and walsenders: %w", err)
	}
	c.slots.lacking = len(all) - existing
	c.walsenders.lacking = len(c.Slots.Streamed) - active
	return nil
}

// reportCapacity reports a limit that is too low. That is only a note unless this entry is among those that still need one.
func (c *checker) reportCapacity(name string, have capacity, needsOne bool) {
	const smallestRaise = 5 // each takes a restart
	needed := have.used + have.lacking + have.spare
	if needed <= have.limit {
		return
	}
	inUse := fmt.Sprintf("%d of %d", have.used, have.limit)
	if have.free() < 1 {
		inUse = fmt.Sprint("all ", have.limit)
	}
	status := finding.Note
	why := have.spareFor
	if have.tooLow() {
		why = fmt.Sprintf("the databases of this file need %d more. In addition, %s", have.lacking, why)
		if needsOne {
			status = finding.Failure
		}
	}
	c.Add(status, name, fmt.Sprintf("%s %s are in use, and the server needs %d", inUse, have.noun, needed), why,
		fmt.Sprintf("ALTER SYSTEM SET %s = %d; -- on standbys first; then restart Postgres", have.setting, max(needed, have.limit+smallestRaise)))
}
