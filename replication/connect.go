package replication

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/pg"
)

// walsenderConn is a replication connection.
type walsenderConn struct {
	conn      *pgconn.PgConn
	pid       string // of the server's process, in the form of Slot.ActivePID
	timelines Timelines
}

// connectWalsender opens a replication connection and reads the timeline
// history. It fails with pg.ErrOtherServer unless it reaches the given server.
// The other arguments are those of pg.Target.ConnectWalsender.
func connectWalsender(ctx context.Context, to pg.Target, application string, whileBusy []byte, server Server) (w walsenderConn, err error) {
	if w.conn, w.pid, err = to.ConnectWalsender(ctx, application, whileBusy); err != nil {
		return w, err
	}
	if w.timelines, err = readTimelines(ctx, w.conn, server); err != nil {
		pg.Close(ctx, w.conn)
		return walsenderConn{}, err
	}
	return w, nil
}
