package database

import (
	"context"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// historyTimeout limits the read of the checkpoint for the choice of a server.
const historyTimeout = 5 * time.Second

// History is what the stored values say of the server that walferry has read last. The zero value says nothing.
type History struct {
	Timeline pg.Timeline
	Values   state.Values

	source source.Source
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
