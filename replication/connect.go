package replication

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/pghosts"
	"github.com/walferry/walferry/internal/lib/pgsession"
)

// ConnectSQL opens an ordinary SQL connection with the simple query protocol,
// and disables any timeouts that are set for the role or database. It refuses a
// pooler whose clients share sessions.
func ConnectSQL(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	conn, _, err := pgsession.Connect(ctx, cfg, nil)
	return conn, err
}

// ConnectToRead is like ConnectSQL, but the session prints values exactly as
// the replication stream does. It also applies the given settings.
func ConnectToRead(ctx context.Context, cfg *pgx.ConnConfig, settings map[string]string) (*pgx.Conn, error) {
	conn, _, err := pgsession.Connect(ctx, cfg, pgsession.WithTextFormat(settings))
	return conn, err
}

// walsenderConn is a replication connection.
type walsenderConn struct {
	conn      *pgconn.PgConn
	pid       string // of the server's process, in the form of Slot.ActivePID
	timelines Timelines
}

// connectWalsender opens a replication connection and reads the timeline
// history. It fails with ErrOtherServer unless it reaches the given server.
// application is used as application_name, unless the DSN sets one.
func connectWalsender(ctx context.Context, cfg *pgx.ConnConfig, application string, server Server) (w walsenderConn, err error) {
	cfg = pghosts.Ordered(ctx, cfg)
	cfg.RuntimeParams["replication"] = "database"
	cfg.RuntimeParams["application_name"] = cmp.Or(cfg.RuntimeParams["application_name"], application)
	connect := func() (*pgconn.PgConn, error) { return pgconn.ConnectConfig(ctx, &cfg.Config) }
	if w.conn, err = pghosts.MakingRoom(ctx, cfg, connect); err != nil {
		return w, fmt.Errorf("connect to Postgres for replication: %w", pgsession.OnOneLine(err))
	}
	results, err := pgsession.Apply(ctx, w.conn, pgsession.WithTextFormat(nil), pgsession.PIDSQL)
	if err == nil {
		w.pid = string(results[0][0][0])
		w.timelines, err = readTimelines(ctx, w.conn, server)
	}
	if err != nil {
		pgsession.Close(ctx, w.conn)
		return walsenderConn{}, err
	}
	return w, nil
}
