package replication

import (
	"context"
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
)

// ReadTimelines reads the timeline history over a new replication connection.
// It fails with pg.ErrOtherServer unless it reaches the given server.
func ReadTimelines(ctx context.Context, cfg pg.Target, server Server) (Timelines, error) {
	w, err := connectWalsender(ctx, cfg, "walferry", nil, server)
	if err == nil {
		pg.Close(ctx, w.conn)
	}
	return w.timelines, err
}

func readTimelines(ctx context.Context, conn *pgconn.PgConn, server Server) (Timelines, error) {
	id, err := pglogrepl.IdentifySystem(ctx, conn)
	if sqlState(err) == pgerrcode.SyntaxError {
		return nil, hint.Errorf(pg.ConnectDirectly, "a pooler or proxy has made the replication connection an ordinary one")
	}
	if err != nil {
		return nil, fmt.Errorf("identify system: %w", err)
	}
	if !server.Same(&Server{SystemID: id.SystemID, Timeline: uint32(id.Timeline)}) {
		return nil, pg.ErrOtherServer
	}
	var history pglogrepl.TimelineHistoryResult
	if id.Timeline > 1 { // timeline 1 has no history file
		history, err = pglogrepl.TimelineHistory(ctx, conn, id.Timeline)
		if withheld(err) && !conn.IsClosed() {
			return UnknownTimelines(server.Timeline), nil
		}
		if err != nil {
			return nil, fmt.Errorf("read the history of timeline %d: %w", id.Timeline, err)
		}
	}
	return ParseTimelines(server.Timeline, string(history.Content))
}

// withheld reports whether the server will not answer TIMELINE_HISTORY at
// another attempt either: it forbids the command, does not support it, or lacks
// the file.
func withheld(err error) bool {
	return match.SQLClass(pgerrcode.SyntaxErrorOrAccessRuleViolation)(err) ||
		match.SQLState(pgerrcode.FeatureNotSupported, pgerrcode.UndefinedFile, pgerrcode.InternalError)(err)
}
