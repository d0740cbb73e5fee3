package prune

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/lib/pg"
)

// longestWait limits partitionWait.
const longestWait = 24 * time.Hour

// postpone leaves the old rows of a partition alone if it can be dropped soon, which costs Postgres much less than to
// delete them. It moves the table's cutoff back to the newest row before that partition. So the rows count as young:
// they are neither compared nor reported as kept. old is the cutoff of the pass.
func (t *pruner) postpone(ctx context.Context, old time.Time, wait time.Duration) error {
	if wait == 0 {
		return nil
	}
	partition, err := t.expiringPartition(ctx, old.Add(wait))
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return err
	}
	cutoff := time.UnixMilli(0)
	if partition.start != "" {
		if cutoff, err = t.afterNewestRow(ctx, partition); err != nil {
			return err
		}
	}
	if cutoff.Before(t.cutoff) {
		t.setCutoff(cutoff)
	}
	return nil
}

// expiring is a partition that can soon be dropped.
type expiring struct {
	// start is the lower bound of the column key, or "" for MINVALUE.
	key, start string

	// index says how an index sorts the ages.
	index audit.IndexOrder
}

// expiringPartition finds the partition that contains the cutoff, if it has expired at a later cutoff and the role may drop it.
// A partition that a foreign key refers to is not worth the wait.
// It looks only at the first level, where no other partition has rows of
// the same ages. Without such a partition, it returns pgx.ErrNoRows.
func (t *pruner) expiringPartition(ctx context.Context, later time.Time) (p expiring, err error) {
	const parent = "inhparent"
	containsCutoff := t.boundIsBefore(parent, lowerBound, t.expired) + " is not false and not " + t.boundIsBefore(parent, upperBound, t.expired)
	sql := `/* walferry:expiring */ select coalesce(` + lowerBound + `, ''), ` + indexOrderSQL() + `,
			(select attname::text from pg_catalog.pg_partitioned_table join pg_catalog.pg_attribute on attrelid = partrelid and attnum = partattrs[0]
				where partrelid = inhparent)
		from pg_catalog.pg_inherits join pg_catalog.pg_class c on c.oid = inhrelid
		where inhparent = $1::regclass and c.relkind = 'r' and ` + mayDropSQL(parent) + ` and not ` + isReferencedSQL + `
			and case when ` + t.sortsByAge() + ` then ` + containsCutoff + ` and ` + t.boundIsBefore(parent, upperBound, later) + ` end`
	err = t.transact(ctx, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, sql, t.name, t.age.Column).Scan(&p.start, &p.index, &p.key)
	})
	return p, err
}

// afterNewestRow returns the end of the millisecond of the newest row before a partition, or 1970 if there is no such row.
func (t *pruner) afterNewestRow(ctx context.Context, p expiring) (time.Time, error) {
	millis := `('x' || replace(left(age::text, 13), '-', ''))::bit(48)::bigint`
	if t.outbox.TimeColumn != "" {
		millis = `floor(extract(epoch from age::timestamptz) * 1000::numeric)`
	}
	sql := fmt.Sprintf(`select greatest(%s, -1)::bigint + 1
		from (select (select %s from %s as t where t.%s < %s and %[2]s is not null %[6]s limit 1) as age) newest`,
		millis, t.ageColumn(), t.name, pg.QuoteIdentifier(p.key), pg.QuoteLiteral(p.start), p.index.Descending())
	var end int64
	err := t.probe(ctx, sql, &end)
	return time.UnixMilli(end), err
}
