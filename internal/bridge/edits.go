package bridge

import (
	"context"
	"time"

	"github.com/jackc/pgerrcode"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/state"
)

// compareTimeout limits the comparison before a session.
const compareTimeout = 10 * time.Second

// runSession runs one session of the source, such as wal.Runner.Run, unless the configuration is refused or the database is paused. If a server does not answer, the session starts
// all the same, because it reports an outage better. It then repeats the comparison before it stores anything.
func (b *Bridge) runSession(stop context.Context) (confirmed bool, err error) {
	for {
		ctx, cancel := context.WithTimeout(stop, compareTimeout)
		refusal, err := b.compare(ctx)
		cancel()
		if refusal != nil {
			return false, refusal
		}
		if stop.Err() != nil || !match.Of[*state.StillReadingError](err) {
			return b.runUnlessPaused(stop, b.source.Run)
		}
		// A session would keep the source from an instance that has read the store already.
		b.options.Log.Warn().Err(err).Str("hint", "`walferry doctor` checks the settings of the topic").Msg("the start waits for the checkpoints")
	}
}

// checkFile is downstream.Outlet.CheckFile. It passes only over a missing right on a catalog, which earlier releases did not need.
func (b *Bridge) checkFile(ctx context.Context) error {
	refusal, err := b.compare(ctx)
	if err == nil {
		return refusal
	}
	if !match.SQLState(pgerrcode.InsufficientPrivilege)(err) {
		return err
	}
	b.options.Log.Warn().Err(err).Msg("an edit of the configuration that loses events would not be noticed")
	return nil
}

// compare returns why the configuration is refused, or logs the steps that it needs. It does nothing once the configuration is accepted.
func (b *Bridge) compare(ctx context.Context) (refusal, err error) {
	if !b.mustCompare || b.out.Streamed {
		return nil, nil
	}
	differences, err := database.Compare(ctx, b.out.DB)
	if err != nil {
		return nil, err
	}
	if refusal := differences.Err(b.out.AcceptsGap); refusal != nil {
		return refusal, nil
	}
	b.mustCompare = false
	for _, d := range differences.With(edit.NeedsStep) {
		b.options.Log.Warn().Str("hint", d.Next).Msg(d.Reason)
	}
	return nil, nil
}
