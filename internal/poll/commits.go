package poll

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/table"
)

// rereadAfter limits for how long a table is not read because it seems to have no new row.
const rereadAfter = 15 * time.Second

// commits finds out whether anything may have changed, by a statement that touches no table. A new row and a migration both need a commit, and
// each commit changes the server's snapshot. The answer only spares a read: no progress rests on it.
type commits struct {
	renewal  atomic.Uint64 // the transaction of the keeper's last write that has changed no outbox row
	changes  atomic.Int64  // grows when look finds that another transaction has begun to write, or has ended
	looked   atomic.Pointer[time.Time]
	snapshot string // of the last look; it belongs to the reader
}

func (c *commits) look(ctx context.Context, conn *pgx.Conn) error {
	rows, err := run(ctx, conn, "select pg_current_snapshot()")
	if err != nil {
		return err
	}
	c.note(string(rows[0][0]))
	return nil
}

// note takes the server's present snapshot.
func (c *commits) note(now string) {
	if differ(c.snapshot, now, c.renewal.Load()) {
		c.changes.Add(1)
	}
	c.snapshot = now
	c.looked.Store(new(time.Now()))
}

func (c *commits) lookedSince(t time.Time) bool {
	at := c.looked.Load()
	return at != nil && !at.Before(t)
}

// current reports whether changes is up to date. The reader does not look while it finds rows.
func (c *commits) current() bool { return c.lookedSince(time.Now().Add(-time.Second)) }

// differ reports whether two snapshots differ in more than the transaction own.
func differ(before, now string, own uint64) bool {
	_, from, ok := table.SnapshotLimits(before)
	_, to, okNow := table.SnapshotLimits(now)
	onlyOwnIsNew := to == from || from == own && to == own+1
	_, wereRunning := splitSnapshot(before)
	_, running := splitSnapshot(now)
	return !ok || !okNow || !onlyOwnIsNew || running != wereRunning
}

// quiet says when a query has last found nothing to do. The zero value says that it must run.
type quiet struct {
	changes int64     // commits.changes before the query
	at      time.Time // when it ran
}

// lasts reports whether the query would still find nothing.
func (q quiet) lasts(c *commits) bool {
	return q.changes == c.changes.Load() && q.recent()
}

func (q quiet) recent() bool { return time.Since(q.at) < rereadAfter }
