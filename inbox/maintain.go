package inbox

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Schema returns the statement that creates the table, for a migration. The service needs the rights SELECT, INSERT and DELETE.
func (b Inbox) Schema() string {
	return "CREATE TABLE IF NOT EXISTS " + b.name() + ` (
  consumer text COLLATE "C" NOT NULL,
  id text COLLATE "C" NOT NULL,
  handled_at timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (consumer, id)
)`
}

// Querier is a *pgxpool.Pool or a *pgx.Conn.
type Querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
}

// Maintain forgets the events that were handled longer ago than keep, and returns how many rows that were. Call it once a day, from any number of instances:
// one does it, the others return at once. It deletes at most 14,000 events a second, so that [Inbox.Handle] hardly notices. If it
// fails or is never called, events are still handled once, and the table grows. It needs Postgres 14 or later.
//
// With [Inbox.PartitionedSchema] it creates and drops partitions. Handlers may wait 100 ms for each, or a second if their ID is in the default
// partition. What would take longer is left to the next call. An ID of a partition that is being dropped waits until that has been read.
//
// A duplicate of an event that is forgotten is handled again. So keep an ID while its event exists anywhere:
//
//   - Kafka deletes whole segments, so a record stays for retention.ms plus segment.ms, by default up to 14 days.
//   - A repair, a replay or a backfill can publish any row of the outbox table. Rows stay for the table's option keep in
//     walferry's configuration. Without that option they stay forever, so do not call Maintain.
//   - A dead letter can be replayed until it is deleted.
func (b Inbox) Maintain(ctx context.Context, db Querier, keep time.Duration) (removed int64, err error) {
	m := maintenance{Inbox: b, keep: keep}
	m.query = func(sql string, args ...any) row { return db.QueryRow(ctx, sql, args...) }
	m.exec = func(sql string) error { _, err := db.Exec(ctx, sql); return err }
	return m.run(ctx)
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
