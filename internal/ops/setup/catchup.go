package setup

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/wiring"
)

// noteCatchUp tells the user what a catch-up lacks. Without it, the bridge works all the same.
func (s *setup) noteCatchUp(ctx context.Context) error {
	if !s.Database.CatchesUp() {
		return nil
	}
	_, err := wiring.CatchUp(s.Options).Check(ctx, &s.server)
	if e, ok := errors.AsType[*hint.Error](err); ok {
		s.did("note: a backlog will be streamed, which is slower, because " + e.Reason + ". To change that: " + e.Hint)
	}
	return nil
}
