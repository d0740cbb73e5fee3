package poll

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

const (
	watchEvery = 3 * time.Second
	watchRows  = 500    // how many rows one look reads
	watchMarks = 50_000 // the next look is due early after this many marks, which bounds the memory for their ids
)

var watchSettings = "set transaction isolation level read committed, read only;" + also(pg.LocalSettings(map[string]string{
	"row_security": "off", "jit": "off", "max_parallel_workers_per_gather": "0", "lock_timeout": "50ms", "statement_timeout": "500ms",
	"enable_sort": "off", "enable_bitmapscan": "off",
}), toLocalZone)

// watch finds new rows that polling ignores: they are not pending, and this poller has not marked them. To bound the cost, it looks only at the
// newest rows, so under load it finds a sample. A row counts one look after it was found, because a service may make it pending in a second step.
// All sets hold values of idHash.
type watch struct {
	due      time.Time
	snapshot string         // of the last look; "" if that has failed
	known    map[int64]bool // rows of the last look that were not pending
	suspects map[int64]bool // those among them that were new
	ours     map[int64]bool // rows that were marked since
	quiet    quiet          // zero while there are suspects
}

func (w *watch) marked(ids []int64) {
	if w.snapshot == "" {
		return
	}
	for _, id := range ids {
		w.ours[id] = true
	}
	if len(w.ours) >= watchMarks {
		w.due = time.Time{}
	}
}

// look reads the newest rows of a table, and returns how many more rows are ignored. After an error, the next look begins anew.
func (w *watch) look(ctx context.Context, conn *pgx.Conn, t *Table) (ignored int64, err error) {
	last := *w
	*w = watch{due: time.Now().Add(watchEvery), known: map[int64]bool{}, suspects: map[int64]bool{}, ours: map[int64]bool{}}
	if t.Progress.Column == "" || !t.Progress.Marks() { // each row is pending until it is delivered
		return 0, nil
	}
	written := "false"
	if last.snapshot != "" {
		written = fmt.Sprintf("not pg_catalog.pg_visible_in_snapshot((%s)::text::xid8, %s)", xmin(), literal(last.snapshot))
	}
	// The keeper waits for the result, and must renew the lease in time.
	sql := fmt.Sprintf("select pg_current_snapshot(), newest.* from (select) one left join (select %s, %s, %s from %s%s) newest on true",
		t.idHash(), t.unmarked("t."), written, t.from(), t.newest())
	rows, err := run(ctx, conn, also(watchSettings, searchpath.OfRoleCall(conn))+sql)
	if err != nil {
		return 0, err
	}
	w.snapshot = string(rows[0][0])
	for _, row := range rows {
		switch id := digits(row[1]); {
		case row[1] == nil: // the table is empty
		case isTrue(row[2]):
			delete(last.suspects, id)
		default:
			w.known[id] = true
			if isTrue(row[3]) && !last.known[id] && !last.ours[id] {
				w.suspects[id] = true
			}
		}
	}
	for id := range last.suspects {
		if !last.ours[id] {
			ignored++
		}
	}
	return ignored, nil
}
