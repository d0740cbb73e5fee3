package wal

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Owns implements source.Source. The evidence is the checkpoint.
func (s Slot) Owns(ctx context.Context, conn *pgx.Conn, values state.Values) (bool, error) {
	if values[s.db.CheckpointKey()] == nil {
		return false, nil
	}
	c, err := checkpoint.Parse(values[s.db.CheckpointKey()])
	if err != nil {
		return false, err
	}
	server, _, err := replication.InspectServer(ctx, conn)
	switch {
	case err != nil:
		return false, err
	case c.SystemID != server.SystemID:
		return false, &source.ForeignError{Reason: "they are of the cluster with system identifier " + c.SystemID}
	case server.Timeline == 0:
		return false, replication.ErrInRecovery
	}
	slot, err := replication.ReadSlot(ctx, conn, s.Config.Slot)
	switch {
	case errors.Is(err, replication.ErrNoSlot):
		return inHistory(ctx, conn, server, c)
	case err != nil:
		return false, err
	}
	if err := slot.Check(server.Database); err != nil && !errors.As(err, new(*replication.SlotLostError)) {
		return false, &source.ForeignError{Reason: err.Error()}
	}
	if c.Timeline < server.Timeline { // the slot has survived a failover, which may have lost WAL
		return true, nil
	}
	return inHistory(ctx, conn, server, c)
}

// inHistory is Owns for a checkpoint of the server's cluster. A server that was made from a backup has the same system identifier, but lacks the later WAL.
func inHistory(ctx context.Context, conn *pgx.Conn, server replication.Server, c *checkpoint.Checkpoint) (bool, error) {
	found := checkpoint.ServerState{SystemID: server.SystemID}
	err := conn.QueryRow(ctx, `/* walferry:end */ select pg_current_wal_insert_lsn()`).Scan(&found.WALEnd)
	end := found.WALEnd
	if err == nil && c.Timeline != server.Timeline {
		if found.Timelines, err = replication.ReadTimelines(ctx, pg.TargetOf(conn), server); err == nil {
			end, err = c.CommonHistory(found)
		}
	}
	if errors.As(err, new(*replication.GapError)) || err == nil && c.Pos > end {
		return false, &source.ForeignError{Reason: "they are ahead of this server, which was restored or is a copy"}
	}
	return err == nil, err
}
