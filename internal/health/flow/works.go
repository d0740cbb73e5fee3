package flow

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// works tells a busy walsender that decodes from one that hangs. It reads the wait event 200 times within a second: one that decodes
// is seen both inside and outside of its reads of WAL or of spilled changes. If the wait event is hidden from the role, nothing
// shows a hang, and works returns true.
func works(ctx context.Context, conn *pgx.Conn, pid string) (yes bool, err error) {
	// Without n in its argument, Postgres would call the function only once.
	err = conn.QueryRow(ctx, `/* walferry:works */ select count(distinct event) <> 1 from (
		select pg_catalog.pg_sleep(0.005),
			(select coalesce(wait_event, '') from pg_catalog.pg_stat_get_activity($1::text::int + 0 * n) where backend_start is not null) as event
		from pg_catalog.generate_series(1, 200) n) looks`, pid).Scan(&yes)
	return yes, err
}
