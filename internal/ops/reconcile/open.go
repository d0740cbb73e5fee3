package reconcile

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery/halt"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// postgres has the connections of one attempt.
type postgres struct {
	// conn has walferry's role. server identifies the server that both conn and the snapshot have reached.
	conn   *pgx.Conn
	server replication.Server

	// lock holds the advisory lock that excludes other repairs and recoveries. It is nil unless this is a repair.
	lock *pgx.Conn

	// snapshot has the rows that are compared. It is nil after closeSnapshot.
	snapshot *table.Snapshot

	// lsn and taken say when the snapshot was taken, by the WAL and by this host's clock.
	lsn   event.LSN
	taken time.Time
}

// openPostgres connects, takes the advisory lock for a repair, and then takes a snapshot of the outbox tables.
func (o *Options) openPostgres(ctx context.Context) (_ *postgres, err error) {
	pg := &postgres{}
	defer func() {
		if err != nil {
			pg.close(ctx)
		}
	}()
	if pg.conn, err = o.DB.PG.Connect(ctx); err != nil {
		return nil, err
	}
	if pg.server, err = o.DB.Source().ReadServer(ctx, pg.conn); err != nil {
		return nil, err
	}
	if o.Repair {
		if pg.lock, err = ops.LockApart(ctx, o.DB); err != nil {
			return nil, err
		}
	}
	db := o.DB // OpenTables may add tables to this copy, but o must keep the tables that the queries were made for
	if pg.snapshot, _, err = db.OpenTables(ctx); err != nil {
		return nil, err
	}
	var reached replication.Server
	err = pg.snapshot.With(func(conn *pgx.Conn) (err error) {
		reached, err = o.DB.Source().ReadServer(ctx, conn)
		return err
	})
	if err != nil {
		return nil, err
	}
	if !reached.Same(&pg.server) {
		return nil, hint.Errorf("run it again. If the DSN has several hosts, add target_session_attrs=primary, so that only the primary is used",
			"the tables were read from server %s on timeline %d, but the slot from server %s on timeline %d",
			reached.SystemID, reached.Timeline, pg.server.SystemID, pg.server.Timeline)
	}
	pg.lsn = pg.snapshot.LSN
	pg.taken = time.Now()
	return pg, nil
}

func (pg *postgres) close(ctx context.Context) {
	pg.closeSnapshot(ctx)
	for _, conn := range []*pgx.Conn{pg.conn, pg.lock} {
		if conn != nil {
			_ = conn.Close(context.WithoutCancel(ctx)) // the connection has no uncommitted data
		}
	}
}

// closeSnapshot closes the snapshot, so that Postgres can vacuum again.
func (pg *postgres) closeSnapshot(ctx context.Context) {
	if pg.snapshot != nil {
		pg.snapshot.Close(ctx)
		pg.snapshot = nil
	}
}

// openReader connects to the broker. It fails if the broker cannot be read back.
func (o *Options) openReader(ctx context.Context) (broker.Reader, error) {
	reader, err := o.DB.NewReader(ctx, broker.Patience{Timeout: o.Timeout})
	if err == nil && reader == nil {
		return nil, hint.Errorf("`walferry doctor` says what is recorded about the rows",
			"%s cannot be read back", o.DB.Broker.Traits().Name)
	}
	return reader, err
}

func (o *Options) wait() source.Wait {
	command := "reconcile"
	if o.fullRepair() {
		command = "repair"
	}
	return source.Wait{Command: command, Timeout: o.Timeout, Say: o.Say}
}

// awaitBridge waits until the bridge has passed the snapshot. By then the broker should have every visible row.
func (o *Options) awaitBridge(ctx context.Context, pg *postgres) error {
	w := o.wait()
	if o.Progress != nil {
		w.Progress = func(done, total int64) { o.Progress(StageWait, done, total) }
	}
	return halt.AwaitBridge(ctx, o.DB, pg.conn, source.Moment{Snapshot: pg.snapshot.XIDs, LSN: pg.lsn}, w)
}
