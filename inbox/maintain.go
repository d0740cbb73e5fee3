package inbox

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Querier is a *pgxpool.Pool or a *pgx.Conn.
type Querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
}

// maintenance is one call of Maintain, with either driver.
type maintenance struct {
	Inbox
	keep    time.Duration
	query   func(sql string, args ...any) row
	exec    func(sql string) error // runs several statements as one transaction
	removed int64
}

type row interface{ Scan(dest ...any) error }

func (m *maintenance) run(ctx context.Context) (int64, error) {
	if m.keep < time.Hour {
		return 0, fmt.Errorf("inbox: maintain: keep is %s, want at least an hour: duplicates of forgotten events are handled again", m.keep)
	}
	var partitioned bool
	var now time.Time
	err := m.query("SELECT relkind = 'p', now() FROM pg_class WHERE oid = $1::text::regclass", m.name()).Scan(&partitioned, &now)
	if partitioned {
		if err = m.partitions(ctx, now); sqlState(err) == "42501" { // insufficient privilege
			return m.removed, fmt.Errorf("inbox: maintain: %w; use the role that owns %s, and may create tables in its schema", err, m.name())
		}
	} else if err == nil {
		err = m.deleteRows(ctx, m.name())
	}
	if err != nil {
		err = m.explain("maintain", err)
	}
	return m.removed, err
}

// stepPages is how much of the table a step looks at: 128 KiB, or about 1,400 events.
const stepPages = 16

// stepPause follows each step that has deleted something. A step delays the commits that run beside it, so steps must be rare.
const stepPause = 100 * time.Millisecond

// deleteRows deletes the expired events of a table or partition, unless another instance is doing that.
func (m *maintenance) deleteRows(ctx context.Context, name string) error {
	var table, pages int64
	err := m.query("SELECT oid::bigint, coalesce(pg_relation_size(oid), 0) / current_setting('block_size')::int FROM (SELECT $1::text::regclass AS oid) AS t", name).
		Scan(&table, &pages)
	if err != nil {
		return err
	}
	// The table is read by physical position, from beginning to end. An index of time would cost each event more.
	// A serial ID goes in the same step as its key, because alone it would hide other events.
	// EXISTS saves a scan if the column is of type uuid, whose index does not find text.
	step := `WITH turn AS MATERIALIZED (SELECT pg_try_advisory_xact_lock($1::bigint) AS mine),
		gone AS (DELETE FROM ` + name + ` WHERE (SELECT mine FROM turn) AND ctid >= $2::text::tid AND ctid < $3::text::tid
			AND handled_at < now() - make_interval(secs => $4::float8) RETURNING consumer, id::text),
		serial AS (SELECT consumer, split_part(id, '#', 1) FROM gone WHERE id ~ '` + serialKey + `'),
		also_gone AS (DELETE FROM ` + name + ` WHERE EXISTS (TABLE serial) AND (consumer, id::text) IN (TABLE serial)
			AND handled_at < now() - make_interval(secs => $4::float8))
		SELECT mine, (SELECT count(*) FROM gone) FROM turn`
	for page := int64(0); page < pages; page += stepPages {
		var mine bool
		var n int64
		err := m.query(step, 0x696e626f<<32|table, fmt.Sprintf("(%d,0)", page), fmt.Sprintf("(%d,0)", page+stepPages), m.keep.Seconds()).Scan(&mine, &n)
		if err != nil || !mine {
			return err
		}
		m.removed += n
		if n > 0 {
			pause(ctx, stepPause)
		}
	}
	return nil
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
