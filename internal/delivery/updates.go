package delivery

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/wait"
)

// An UPDATE gives a row that was never sent the ID of a transaction that was streamed. So in a table with unknown rows,
// a row counts as delivered only if Postgres has counted no update. A session adds its counts to the statistics when it
// is outside a transaction: at once, or after 10 s if it has done so in the last second (pgstat_report_stat). Until
// then, a count of 0 proves nothing.

const (
	reportDelay = 11 * time.Second
	// A session must be outside a transaction in idleLooks successive looks, because a procedure that commits in a loop
	// reports nothing.
	idleLooks    = 3
	maxLooks     = 100
	betweenLooks = 50 * time.Millisecond
)

const (
	thisDatabase = `(select oid from pg_catalog.pg_database where datname = current_database())`

	// uncountedSQL is true if a session may never report its updates. An idle one of Postgres 14 does not.
	uncountedSQL = `(current_setting('server_version_num')::int < 150000 or not current_setting('track_counts')::bool
		or exists (select from pg_catalog.pg_db_role_setting, unnest(setconfig) as setting
			where setdatabase in (0, ` + thisDatabase + `) and setting like 'track\_counts=%'))`

	// countingSQL is the value of part.Counting. A crash resets the statistics of the background writer too.
	countingSQL = `(extract(epoch from greatest(pg_stat_get_bgwriter_stat_reset_time(), pg_stat_get_db_stat_reset_time(` + thisDatabase + `), 'epoch'))
		* 1000000)::bigint`
)

// busySQL returns the sessions of this database that are in a transaction. It needs no right. It leaves out autovacuum,
// which has no role, and walferry's own sessions, which update no outbox row.
const busySQL = `/* walferry:busy */ select array(select pid from pg_catalog.pg_stat_activity
	where datname = current_database() and usesysid is not null and application_name !~ '^walferry'
		and (usename, application_name) <> (session_user, current_setting('application_name'))
		and pid in (select pid from pg_catalog.pg_locks where locktype = 'virtualxid' and granted)
		and pid not in (select active_pid from pg_catalog.pg_replication_slots where active))`

// AwaitUpdates makes sure that no state rests on statistics that are not complete yet. Call it after taking the
// snapshot of the rows, and before deleting or settling any. It waits only if a table has unknown rows or a topic is
// lost, and reports whether more rows are unknown afterwards.
func (e *Evidence) AwaitUpdates(ctx context.Context, db database.DB, say func(string)) (changed bool, err error) {
	before := e.partsRelyingOnCounts()
	unchanged := e.loss.partsRelyingOnCounts()
	if len(before)+len(unchanged) == 0 {
		return false, nil
	}
	wait.For(ctx, reportDelay)
	err = db.PG.With(ctx, func(conn *pgx.Conn) error {
		busy, err := awaitIdle(ctx, conn)
		if err != nil {
			return fmt.Errorf("find out whether Postgres has counted all updates: %w", err)
		}
		if err := e.inspect(ctx, conn); err != nil || len(busy) == 0 {
			return err
		}
		effect := "no new row of a table that has unknown rows counts as delivered"
		if len(unchanged) > 0 {
			effect = "the rows of a deleted topic cannot be told from others, so fewer rows may be in doubt if you wait"
		}
		say(fmt.Sprintf("process %d stays in a transaction, so Postgres may not have counted its updates. Until it ends, %s", busy[0], effect))
		e.distrustCounts()
		return nil
	})
	return !maps.Equal(before, e.partsRelyingOnCounts()) || !maps.Equal(unchanged, e.loss.partsRelyingOnCounts()), err
}

// AwaitStatistics gives the sessions time to report their updates. One that stays in a transaction may still not have.
func AwaitStatistics(ctx context.Context, db database.DB) error {
	wait.For(ctx, reportDelay)
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		_, err := awaitIdle(ctx, conn)
		return err
	})
}

// partsRelyingOnCounts returns the parts, by OID, whose rows count as delivered only because no update was counted.
func (e *Evidence) partsRelyingOnCounts() map[uint32]part {
	parts := map[uint32]part{}
	for name, d := range e.doubts {
		t := e.streak.Tables[name]
		for oid, p := range d.parts {
			if !p.Updated && p.mayHaveOlderUnsent(t) {
				parts[oid] = p
			}
		}
	}
	return parts
}

// distrustCounts treats each part as updated. That affects only this Evidence, and is not stored.
func (e *Evidence) distrustCounts() {
	if e.loss != nil {
		e.loss.parts = nil
	}
	for _, d := range e.doubts {
		for oid, p := range d.parts {
			p.Updated = true
			d.parts[oid] = p
		}
	}
}

// awaitIdle waits until it has seen each session outside a transaction. It returns those for which it has given up.
func awaitIdle(ctx context.Context, conn *pgx.Conn) (busy []int32, err error) {
	lastBusy := map[int32]int{} // the last look in which each process was in a transaction
	for look := range maxLooks {
		var now []int32
		if err := conn.QueryRow(ctx, busySQL).Scan(&now); err != nil {
			return nil, err
		}
		for _, pid := range now {
			// A session that was idle in all of the first looks has reported its counts, and is not awaited.
			if _, awaited := lastBusy[pid]; awaited || look < idleLooks {
				lastBusy[pid] = look
			}
		}
		maps.DeleteFunc(lastBusy, func(_ int32, last int) bool { return look-last >= idleLooks })
		if len(lastBusy) == 0 && look >= idleLooks-1 {
			break
		}
		wait.For(ctx, betweenLooks)
	}
	return slices.Sorted(maps.Keys(lastBusy)), nil
}
