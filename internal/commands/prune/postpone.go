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
	start, index, err := t.expiringPartition(ctx, old.Add(wait))
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return err
	}
	cutoff := time.UnixMilli(0)
	if start != "" {
		if cutoff, err = t.afterNewestRow(ctx, start, index); err != nil {
			return err
		}
	}
	if cutoff.Before(t.cutoff) {
		t.setCutoff(cutoff)
	}
	return nil
}

// expiringPartition finds the partition that contains the cutoff, if it has expired at a later cutoff and the role may drop it.
// A partition that a foreign key refers to is not worth the wait.
// start is its lower bound, or "" for MINVALUE. It looks only at the first level, where no other partition has rows of
// the same ages. Without such a partition, it returns pgx.ErrNoRows.
func (t *pruner) expiringPartition(ctx context.Context, later time.Time) (start string, index audit.IndexOrder, err error) {
	expiredThen := t.expiredAt(later)
	containsCutoff := onBound(lowerBound, t.expired) + " is not false and not " + onBound(upperBound, t.expired)
	sql := `/* walferry:expiring */ select coalesce(` + lowerBound + `, ''), ` + indexOrderSQL() + `
		from pg_catalog.pg_inherits join pg_catalog.pg_class c on c.oid = inhrelid
		where inhparent = $1::regclass and c.relkind = 'r' and ` + mayDropSQL("inhparent") + ` and not ` + isReferencedSQL + `
			and case when ` + rangeOfAge("inhparent") + ` and ` + t.sortsByAge() + `
				then ` + containsCutoff + ` and ` + onBound(upperBound, expiredThen) + ` end`
	err = t.transact(ctx, func(tx pgx.Tx) error { return tx.QueryRow(ctx, sql, t.name, t.age.Column).Scan(&start, &index) })
	return start, index, err
}

// afterNewestRow returns the end of the millisecond of the newest row before a bound, or 1970 if there is no such row.
func (t *pruner) afterNewestRow(ctx context.Context, bound string, index audit.IndexOrder) (time.Time, error) {
	millis := `('x' || replace(left(age::text, 13), '-', ''))::bit(48)::bigint`
	if t.outbox.TimeColumn != "" {
		millis = `floor(extract(epoch from age::timestamptz) * 1000::numeric)`
	}
	sql := fmt.Sprintf(`select greatest(%s, -1)::bigint + 1
		from (select (select %s from %s as t where %[2]s < %[4]s %s limit 1) as age) newest`,
		millis, t.ageColumn(), t.name, pg.QuoteLiteral(bound), index.Descending())
	var end int64
	err := t.probe(ctx, sql, &end)
	return time.UnixMilli(end), err
}
