package outbox

import (
	"errors"
	"fmt"
)

// hasPollers says whether `walferry init` has prepared this database for polling.
const hasPollers = `EXISTS (SELECT FROM pg_catalog.pg_views WHERE schemaname = 'walferry_poll' AND viewname = 'tables')`

// pollers says whether table $1 is polled, whether any table is, and whether `walferry switch-to-wal` has ended the polling of $1.
const pollers = `SELECT count(*) FILTER (WHERE NOT switched AND outbox = $1::text) > 0, count(*) FILTER (WHERE NOT switched) > 0,
	count(*) FILTER (WHERE switched AND outbox = $1::text) > 0 FROM walferry_poll.tables`

// checkPolling reports whether polling explains who reads the events, or that nobody does. Otherwise the slots do. slots is their number.
func (w *Writer) checkPolling(query func(query string, args ...any) row, slots int) (decided bool, _ error) {
	var polled, others, switched bool
	if err := query(pollers, w.schema+"."+w.table).Scan(&polled, &others, &switched); err != nil {
		return true, fmt.Errorf("outbox: check who reads the events: %w", err)
	}
	const nobody = "outbox: nobody reads the events: "
	switch {
	case polled:
		return true, nil
	case slots > 0:
	case switched:
		return true, errors.New(nobody + "polling has ended, and this database has no replication slot" + named(w.cfg.Slot) +
			": run `walferry switch-to-wal` again, or `walferry repair` if that had finished")
	case others && w.table == "":
		return true, errors.New(nobody + "walferry polls this database, and finds no logical messages that way: write to a table, or run `walferry switch-to-wal`")
	case others:
		return true, fmt.Errorf(nobody+"walferry polls this database, but not table %s.%s: add it to walferry's option outbox, and run `walferry init`", w.schema, w.table)
	}
	return false, nil
}
