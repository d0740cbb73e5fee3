package wal

import (
	"context"
	"math"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Timeline implements source.Source.
func (s Slot) Timeline(values state.Values) pg.Timeline {
	c, _ := s.Passed(values) // a session reports a checkpoint that cannot be read
	if c == nil {
		return pg.Timeline{}
	}
	return pg.Timeline{SystemID: c.SystemID, ID: c.Timeline}
}

// CheckTimeline implements source.Source. It may open a replication connection.
func (s Slot) CheckTimeline(ctx context.Context, values state.Values, cfg pg.Target, server pg.Timeline) error {
	stored := s.Timeline(values)
	isCommonToAll := stored.ID == 1
	if !stored.Comparable(server) || isCommonToAll {
		return nil
	}
	history, err := replication.ParseTimelines(server.ID, "")
	if !server.Before(stored) { // only its history tells
		history, err = replication.ReadTimelines(ctx, cfg, replication.Server{SystemID: server.SystemID, Timeline: server.ID})
	}
	if err != nil {
		return nil //nolint:nilerr // a session needs the same connection, and reports the error
	}
	c, _ := s.Passed(values)
	_, err = c.CommonHistory(checkpoint.ServerState{
		Slot: s.Config.Slot, SystemID: server.SystemID, Timelines: history, WALEnd: math.MaxUint64, Membership: c.Membership,
	})
	return err
}

// IsOldPrimary reports whether err says that the server is of the checkpoint's cluster, but was never on its timeline.
func IsOldPrimary(err error) bool {
	return match.When(func(e *replication.GapError) bool { return e.OtherServer && !e.OtherCluster })(err)
}
