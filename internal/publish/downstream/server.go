package downstream

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
)

// Admit fails if a session must not use the server of conn, which is on the given timeline.
// Call it before taking the source, so that an old primary fences nobody.
func (o *Outlet) Admit(ctx context.Context, conn *pgx.Conn, server pg.Timeline) error {
	if err := o.DB.PG.Adopt(ctx, conn, server); err != nil {
		return err
	}
	if o.AcceptsGap {
		return nil
	}
	latest := o.DB.PG.Choice().Latest()
	hasWorked := o.Streamed || o.Monitor.Record().Holder != ""
	if hasWorked && !o.DB.CheckpointDecides() && server.Before(latest) {
		return &database.WentBackError{Latest: latest, Server: server}
	}
	return o.History(ctx).Check(ctx, pg.TargetOf(conn), server)
}

// History returns what the store says of the server that was read last.
// It says nothing if the store cannot be read, because a session reports that better, and compares again.
func (o *Outlet) History(ctx context.Context) database.History {
	if followed := o.Followed(); followed != nil {
		return o.DB.HistoryIn(followed)
	}
	history, _ := o.DB.History(ctx)
	return history
}

// Followed returns the values that Follow has seen last, or nil. Any goroutine may call it, and none may change them.
func (o *Outlet) Followed() state.Values {
	if values := o.followed.Load(); values != nil {
		return *values
	}
	return nil
}
