package setup

import (
	"context"

	"github.com/walferry/walferry/internal/wiring"
)

// checkSources fails before a table is created in the place of one that was renamed, or beside one that is spelled otherwise.
func (s *setup) checkSources(ctx context.Context) error {
	unmatched, former, err := wiring.CheckSources(ctx, s.Options, s.owner, s.server.SystemID)
	if err != nil {
		return err
	}
	for _, pattern := range unmatched {
		s.did("warning: no table matches the pattern " + pattern)
	}
	for _, t := range former {
		s.did("warning: " + t.String() + ". If the slot has a row of it, `walferry run` stops there: see docs/migrations.md")
	}
	return nil
}
