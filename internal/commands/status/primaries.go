package status

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wiring"
)

// twoPrimaries returns guard.Inquiry.TwoPrimaries.
func (v *View) twoPrimaries(ctx context.Context) *guard.Refusal {
	two := v.DB.PG.Look(ctx).TwoPrimaries()
	if two == nil {
		return nil
	}
	return &guard.Refusal{Reason: two.Error(), Hint: two.Hint()}
}

// oldPrimary returns guard.Inquiry.OldPrimary. A leader that holds the source has made that check itself.
func (v *View) oldPrimary(ctx context.Context) *guard.Refusal {
	history := v.DB.HistoryIn(v.values)
	hadPromotion := history.Timeline.ID > 1
	hasLeader := v.held() && v.Running != nil && v.Running.Role == "leader"
	if !hadPromotion || hasLeader {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	err := v.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		server, err := v.DB.Source().ReadServer(ctx, conn)
		if err != nil {
			return err
		}
		id, err := pg.ReadTimelineID(ctx, conn.PgConn())
		if err != nil {
			return err
		}
		return history.Check(ctx, pg.TargetOf(conn), pg.Timeline{SystemID: server.SystemID, ID: id})
	})
	if !wiring.IsOldPrimary(err) { // the source reports other errors
		return nil
	}
	return &guard.Refusal{Reason: err.Error(), Hint: v.explain(err).Hint}
}
