package database

import (
	"context"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// historyTimeout limits the read of the checkpoint for the choice of a server.
const historyTimeout = 5 * time.Second

// CheckpointDecides reports whether the checkpoint can tell servers apart. In the database of the events, each server has its own.
func (db DB) CheckpointDecides() bool {
	isInside := db.State.Store == config.StorePostgres && !db.State.Elsewhere()
	return db.Store != nil && !isInside
}

// History is what the stored values say of the server that walferry has read last. The zero value says nothing.
type History struct {
	Timeline pg.Timeline
	Values   state.Values

	source source.Source
}

// HistoryIn returns the History that values have.
func (db DB) HistoryIn(values state.Values) History {
	if !db.CheckpointDecides() {
		return History{}
	}
	src := db.Source()
	return History{Timeline: src.Timeline(values), Values: values, source: src}
}

// History reads the History. It fences nobody.
func (db DB) History(ctx context.Context) (History, error) {
	if !db.CheckpointDecides() {
		return History{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	values, err := db.Store.Read(ctx)
	if err != nil {
		return History{}, err
	}
	return db.HistoryIn(values), nil
}

// Check fails with a gap if the server that cfg leads to is an old primary.
func (h History) Check(ctx context.Context, cfg pg.Target, server pg.Timeline) error {
	if !h.Timeline.Comparable(server) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cfg.ConnectTimeout+historyTimeout)
	defer cancel()
	return h.source.CheckTimeline(ctx, h.Values, cfg, server)
}

// WentBackError says that a running instance has reached an earlier timeline than before, and no checkpoint can tell.
type WentBackError struct{ Latest, Server pg.Timeline }

func (e *WentBackError) Error() string {
	return fmt.Sprintf("this instance has read timeline %d, and the server is on the earlier timeline %d", e.Latest.ID, e.Server.ID)
}

// Class implements source.Classified.
func (*WentBackError) Class() (sink.Class, string) {
	return source.Gap, hint.LeaveOldPrimary + "restart all instances"
}
