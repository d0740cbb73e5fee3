package prune

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/replication"
)

// longestWait limits how long the option keep waits for a partition to expire.
const longestWait = 24 * time.Hour

// postpone leaves the old rows of a partition alone if it can be dropped soon, which costs Postgres much less than to
// delete them. It moves the table's cutoff back to the newest row before that partition. So the rows count as young:
// they are neither compared nor reported as kept.
//
// A table that polling marks does not wait. Its UPDATE locks all partitions, so no event could be marked while a full
// partition is checked for its drop.
func (t *pruner) postpone(ctx context.Context, keep time.Duration) error {
	if t.outbox.Progress.Marks() {
		return nil
	}
	start, found, err := t.expiringPartition(ctx, min(keep, longestWait))
	if err != nil || !found {
		return err
	}
	cutoff := time.UnixMilli(0)
	if start != "" {
		if cutoff, err = t.afterNewestRow(ctx, start); err != nil {
			return err
		}
	}
	if cutoff.Before(t.cutoff) {
		t.setCutoff(cutoff)
	}
	return nil
}

// expiringPartition finds the partition that contains the cutoff, if it expires within a time and the role may drop it.
// start is its lower bound, or "" for MINVALUE. It looks only at the first level, where no other partition has rows of
// the same ages.
func (t *pruner) expiringPartition(ctx context.Context, within time.Duration) (start string, found bool, err error) {
	expiredThen := database.AgeOf(t.outbox, t.cutoff.Add(within)).Expired
	containsCutoff := onBound(lowerBound, t.expired) + " is not false and not " + onBound(upperBound, t.expired)
	sql := `/* walferry:expiring */ select coalesce(` + lowerBound + `, '')
		from pg_catalog.pg_inherits join pg_catalog.pg_class c on c.oid = inhrelid
		where inhparent = $1::regclass and c.relkind = 'r' and ` + mayDropSQL("inhparent") + `
			and case when ` + rangeOfAge("inhparent") + ` and ` + t.sortsByAge() + `
				then ` + containsCutoff + ` and ` + onBound(upperBound, expiredThen) + ` end`
	err = t.transact(ctx, func(tx pgx.Tx) error { return tx.QueryRow(ctx, sql, t.name, t.age.Column).Scan(&start) })
	if errors.Is(err, pgx.ErrNoRows) {
		return "", false, nil
	}
	return start, err == nil, err
}

// afterNewestRow returns the end of the millisecond of the newest row before a bound, or 1970 if there is no such row.
func (t *pruner) afterNewestRow(ctx context.Context, bound string) (time.Time, error) {
	millis := `('x' || replace(left(age::text, 13), '-', ''))::bit(48)::bigint`
	if t.outbox.TimeColumn != "" {
		millis = `floor(extract(epoch from age::timestamptz) * 1000)`
	}
	sql := fmt.Sprintf(`select greatest(%s + 1, 0)::bigint
		from (select (select %s from %s as t where %[2]s < %[4]s order by 1 desc limit 1) as age) newest`,
		millis, t.ageColumn(), t.name, replication.QuoteLiteral(bound))
	var end int64
	err := t.probe(ctx, sql, &end)
	return time.UnixMilli(end), err
}
