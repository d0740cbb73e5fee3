package poll

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
)

var (
	// ErrHeld reports that another process has the lease.
	ErrHeld = source.Held(errors.New("another instance holds the lease"))
	// ErrLost reports that a Lease has ended. Nothing was written.
	ErrLost = source.Restart(errors.New("the lease has ended: another process has taken it, or Postgres has restarted"))
	// ErrSwitched is the cause of an error after Lease.Fence.
	ErrSwitched = errors.New("polling has ended permanently: the database was switched to the WAL")
)

// lostState is the SQLSTATE by which a write reports ErrLost.
const lostState = "WF001"

// Lease is the permission to publish and to write progress. It ends when another process takes it, which that may do Poll.Lease after the last write.
// Each write checks that, so no clock decides whether a write counts. A Lease belongs to no connection. It is not safe for concurrent use.
type Lease struct {
	Record // as it was when the lease was taken; Writes is kept up to date

	db     *Database
	doubts []string // why Claim has stored a Doubt
}

// awaitEvery is how often AwaitFree looks at the lease.
const awaitEvery = 250 * time.Millisecond

// sleep waits for d, or for a signal.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
	case <-wake:
	}
	return nil
}

// held is an SQL condition: the lease is ours, and the server has run since we took it.
func (l *Lease) held() string {
	return fmt.Sprintf("exists (select from walferry_poll.running r where r.name = %s and r.epoch = %d and r.server_started = pg_postmaster_start_time())",
		literal(l.db.Entry.Name), l.Epoch)
}

// update returns statements that change the record, and abort their transaction unless the lease is ours. Until that ends, nobody can take the lease.
func (l *Lease) update(set string) string {
	return "select " + l.passUpdate(set) + ";" + runUpdate
}

// passUpdate returns the SQL expression that tells runUpdate what to change.
func (l *Lease) passUpdate(set string) string {
	return setLocal("walferry.update", fmt.Sprintf("update walferry_poll.pollers set %s where name = %s and epoch = %d and %s",
		set, literal(l.db.Entry.Name), l.Epoch, l.held()))
}

var runUpdate = "do " + literal(`declare changed bigint; begin
		execute current_setting('walferry.update');
		get diagnostics changed = row_count;
		if changed = 0 then raise 'the lease of walferry has ended' using errcode = '`+lostState+`'; end if;
	end`) + ";"

// saving returns the statements of Save.
func (l *Lease) saving(p Places, writes int64) string { return l.update(l.progress(p, writes)) }

// progress returns the assignments that store the progress and extend the lease.
func (l *Lease) progress(p Places, writes int64) string {
	text, _ := json.Marshal(p) // marshaling strings and numbers cannot fail
	return fmt.Sprintf("expires = %s, progress = %s, writes = %d", l.db.expires(), literal(string(text)), writes)
}

func (l *Lease) write(ctx context.Context, conn *pgx.Conn, sql string) error {
	_, err := run(ctx, conn, writing+sql)
	return l.db.Entry.explain(conn, err)
}

// Renew extends the lease. Like each write, it fails with ErrLost if the lease has ended.
func (l *Lease) Renew(ctx context.Context, conn *pgx.Conn) error {
	return l.write(ctx, conn, l.update("expires = "+l.db.expires()))
}

// Keep renews the lease on a connection of its own, until ctx ends. It may run beside the other methods.
func (l *Lease) Keep(ctx context.Context) error {
	conn, err := l.db.Connect(ctx)
	if err == nil {
		defer pg.Disconnect(ctx, conn)
	}
	for err == nil && sleep(ctx, l.db.Lease/renewals, nil) == nil {
		renewing, cancel := context.WithTimeout(ctx, writeTimeout)
		err = l.Renew(renewing, conn)
		cancel()
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// Save stores l.Places, and extends the lease.
func (l *Lease) Save(ctx context.Context, conn *pgx.Conn) error {
	return l.write(ctx, conn, l.saving(l.Places, l.Writes))
}

// Release lets another process take the lease at once.
func (l *Lease) Release(ctx context.Context, conn *pgx.Conn) error {
	return l.write(ctx, conn, l.update("expires = clock_timestamp()"))
}

// abandon tries to release the lease of a session that was not opened. If the failed step has closed conn, it uses a new connection.
func (l *Lease) abandon(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishTimeout)
	defer cancel()
	if conn.IsClosed() {
		var err error
		if conn, err = l.db.Connect(ctx); err != nil {
			return
		}
		defer pg.Disconnect(ctx, conn)
	}
	_ = l.Release(ctx, conn) // else it expires
}

// Fence ends polling permanently: from now on Acquire fails with ErrSwitched. It stores note, which must not be empty, as Record.Switched.
// A later call replaces the note.
func (l *Lease) Fence(ctx context.Context, conn *pgx.Conn, note string) error {
	err := l.write(ctx, conn, l.update("switched = "+literal(note)))
	if err == nil {
		l.Switched = note
	}
	return err
}
