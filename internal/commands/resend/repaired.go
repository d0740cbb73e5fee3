package resend

import (
	"context"
	"encoding/json"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/state"
)

// noteRepair stores a state.Repaired. It precedes the first row, because the command may be killed. Only a warning
// depends on the value, so the rows are published even if it cannot be stored.
func (s Sender) noteRepair(ctx context.Context) {
	if s.DB.Store == nil || s.DB.ReadsTables { // a slot that replaces polling begins after these rows
		return
	}
	if err := s.storeRepaired(ctx); err != nil && ctx.Err() == nil {
		s.DB.Log.Warn().Err(err).Msg("the LSN of this repair was not stored, so a replay from the WAL will not warn that it may lack these rows")
	}
}

func (s Sender) storeRepaired(ctx context.Context) error {
	repaired := state.Repaired{SystemID: s.Server.SystemID, Timeline: s.Server.Timeline, LSN: s.SlotStart}
	if repaired.LSN == 0 {
		err := s.DB.PG.With(ctx, func(conn *pgx.Conn) error {
			return conn.QueryRow(ctx, `/* walferry:repaired */ select pg_current_wal_insert_lsn()`).Scan(&repaired.LSN)
		})
		if err != nil {
			return err
		}
	}
	value, err := json.Marshal(repaired)
	if err != nil {
		return err
	}
	return state.Put(ctx, s.DB.Store, state.RepairedKey.Of(s.DB.CheckpointKey()), value)
}
