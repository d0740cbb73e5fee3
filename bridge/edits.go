package bridge

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source/edit"
)

// compareTimeout limits one comparison of the configuration with the deployment.
const compareTimeout = 10 * time.Second

// unlessRefused runs one session, unless the configuration is refused or the database is paused.
func (b *Bridge) unlessRefused(stop context.Context) (confirmed bool, err error) {
	if err := b.compare(stop); err != nil {
		return false, err
	}
	return b.unlessPaused(stop, b.source.Run)
}

// compare fails if the configuration is refused, and logs the steps that it needs. Until the servers have answered once, it asks again before
// each session. It does not report their errors, because the session meets them too.
func (b *Bridge) compare(ctx context.Context) error {
	if !b.mustCompare || b.out.Streamed {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	differences, err := database.Compare(ctx, b.out.DB)
	if err != nil {
		b.options.Log.Debug().Err(err).Msg("the configuration cannot be compared with the deployment")
		return nil
	}
	if err := differences.Err(b.out.AcceptsGap); err != nil {
		return err
	}
	b.mustCompare = false
	for _, d := range differences.With(edit.NeedsStep) {
		b.options.Log.Warn().Str("hint", d.Next).Msg(d.Reason)
	}
	return nil
}
