package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/lib/pg"
)

// ErrNoStream means that START_REPLICATION was not answered in time, although the connection has answered other commands.
var ErrNoStream = errors.New("START_REPLICATION gets no answer")

// probeTimeout is how long ProbeStream waits for its stream to begin and end.
const probeTimeout = 15 * time.Second

// ProbeStream is ReadTimelines, but also begins and ends a stream on the connection. It fails with ErrNoStream behind a proxy that
// passes on all other commands, as Pgpool-II does.
//
// The stream is physical and begins at the end of the WAL. It uses the same messages as a logical one, but needs no free slot, does not wait for open
// transactions, and leaves nothing that keeps WAL. A provider may forbid physical streams, so a refusal by the server is no error.
func ProbeStream(ctx context.Context, cfg pg.Target, server Server) (Timelines, error) {
	w, err := connectWalsender(ctx, cfg, "walferry", nil, server)
	if err != nil {
		return nil, err
	}
	defer pg.Close(ctx, w.conn)
	probing, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err = beginAndEndStream(probing, w.conn)
	switch {
	case err == nil, sqlState(err) != "":
		return w.timelines, nil
	case probing.Err() != nil && ctx.Err() == nil:
		return w.timelines, fmt.Errorf("%w within %s", ErrNoStream, probeTimeout)
	}
	return w.timelines, fmt.Errorf("try a stream: %w", err)
}

func beginAndEndStream(ctx context.Context, conn *pgconn.PgConn) error {
	system, err := pglogrepl.IdentifySystem(ctx, conn)
	if err != nil {
		return err
	}
	conn.Frontend().Send(&pgproto3.Query{String: "START_REPLICATION PHYSICAL " + system.XLogPos.String()})
	for {
		if err := conn.Frontend().Flush(); err != nil {
			return err
		}
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return err
		}
		switch m := message.(type) {
		case *pgproto3.CopyBothResponse:
			conn.Frontend().Send(&pgproto3.CopyDone{})
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(m)
		case *pgproto3.ReadyForQuery:
			return nil
		}
	}
}
