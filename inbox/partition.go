package inbox

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// PartitionedSchema is [Inbox.Schema] for many millions of events whose IDs are UUIDv7. The table has a partition for each day of the time
// in the IDs. [Inbox.Maintain] creates them a week ahead and drops old ones, which leaves no work for VACUUM. For that, its role must own the
// table. The table's name may have 54 bytes.
//
// The partition key is the ID, so an ID stays unique across days. An ID without a partition goes to the default partition, and is
// remembered like any other. That is the case for old events, for other kinds of IDs, and if Maintain has not run.
func (b Inbox) PartitionedSchema() string {
	return b.Schema() + fmt.Sprintf(" PARTITION BY RANGE (id);\nCREATE TABLE IF NOT EXISTS %s PARTITION OF %s DEFAULT", b.nameWith("_default"), b.name())
}

const (
	day       = 24 * time.Hour
	daysAhead = 7
	// shortWait limits the wait for a table lock. Handlers queue up while we wait.
	shortWait = "SET LOCAL lock_timeout = '100ms'; "
)

// bound returns the text that sorts before all UUIDv7 of that time, and after all older ones (RFC 9562, 5.7).
func bound(at time.Time) string {
	ms := max(at.UnixMilli(), 0)
	return fmt.Sprintf("%08x-%04x", ms>>16, ms&0xffff)
}

// partitions creates the partitions of the next days, drops expired ones, and deletes expired rows from the default partition.
func (m *maintenance) partitions(ctx context.Context, now time.Time) error {
	var list []byte
	var uppers map[string]string // upper bounds by quoted name; "" for the default partition
	// A cast to regclass would give a number for a partition that another instance has just dropped.
	err := m.query(`SELECT coalesce(json_object_agg(format('%I.%I', s.nspname, c.relname), substring(pg_get_expr(c.relpartbound, 0), ' TO [(]''(.*)''[)]$')), '{}')::text
		FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_namespace s ON s.oid = c.relnamespace
		WHERE i.inhparent = $1::text::regclass`, m.name()).Scan(&list)
	if err == nil {
		err = json.Unmarshal(list, &uppers)
	}
	if err != nil {
		return err
	}
	exists := map[string]bool{}
	for name, upper := range uppers {
		exists[upper] = true
		switch {
		case upper == "":
			err = m.deleteRows(ctx, name)
		case upper <= bound(now.Add(-m.keep)):
			err = m.drop(name)
		}
		if err != nil && !canWait(err) {
			return err
		}
	}
	for from := now.UTC().Truncate(day); from.Before(now.Add(daysAhead * day)); from = from.Add(day) {
		if exists[bound(from.Add(day))] {
			continue
		}
		// CREATE TABLE … PARTITION OF would wait for all handlers. ATTACH locks only the default partition, while it reads all of it.
		err := m.exec(shortWait + fmt.Sprintf(`SET LOCAL statement_timeout = '1s'; CREATE TABLE %s (LIKE %s INCLUDING ALL);
			ALTER TABLE %[2]s ATTACH PARTITION %[1]s FOR VALUES FROM ('%[3]s') TO ('%[4]s')`,
			m.nameWith(from.Format("_20060102")), m.name(), bound(from), bound(from.Add(day))))
		if err != nil && !canWait(err) {
			return err
		}
	}
	return nil
}

// drop drops a partition, unless one of its events was handled recently. A consumer that lags handles events with old IDs.
//
// DROP TABLE blocks all handlers, so no rows are read under its lock. The partition is first checked and truncated, which locks only itself.
func (m *maintenance) drop(name string) error {
	expired := fmt.Sprintf("NOT EXISTS (SELECT FROM %s WHERE handled_at >= now() - make_interval(secs => %f))", name, m.keep.Seconds())
	ifExpired := func(lock, command string) error {
		return m.exec(shortWait + fmt.Sprintf("LOCK TABLE %s; DO $inbox$ BEGIN IF %s THEN %s %s; END IF; END $inbox$", lock, expired, command, name))
	}
	var rows int64
	var due, empty bool
	if err := m.query("SELECT count(*), "+expired+" FROM "+name).Scan(&rows, &due); err != nil || !due {
		return err
	}
	// If TRUNCATE waited for its stronger lock, it could deadlock with a handler.
	if err := ifExpired(name+" IN SHARE ROW EXCLUSIVE MODE", "LOCK TABLE "+name+" NOWAIT; TRUNCATE"); err != nil {
		return err
	}
	if err := m.query("SELECT NOT EXISTS (SELECT FROM " + name + ")").Scan(&empty); err != nil || !empty {
		return err
	}
	m.removed += rows
	return ifExpired("ONLY "+m.name()+", "+name, "DROP TABLE")
}

// canWait reports whether a partition that could not be created or dropped can be left to a later Maintain.
func canWait(err error) bool {
	return slices.Contains([]string{
		"55P03",                   // a transaction holds a lock
		"57014",                   // the default partition is too large to be read in time
		"23514",                   // the default partition has IDs of that day already, and takes the others too
		"42P01",                   // another instance has dropped it
		"42P07", "42710", "23505", // another instance has created it
	}, sqlState(err))
}
