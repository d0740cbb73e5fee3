package setup

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/impl/source/catchup"
	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// prepareCatchUp lets the role bound its readers, if there is an administrator. It tells the user what a catch-up still lacks: without it,
// the bridge works all the same.
func (s *setup) prepareCatchUp(ctx context.Context) error {
	if !s.Database.CatchesUp() {
		return nil
	}
	if role := s.conn.Config().User; s.Admin != nil && s.server.Version >= 150000 {
		missing, err := s.ask(ctx, "role "+s.role, `/* walferry:role */ select not has_parameter_privilege($1, 'temp_file_limit', 'SET')`, role)
		if err != nil {
			return err
		}
		if missing {
			if err := searchpath.Exec(ctx, s.owner, catchup.GrantSQL(role)); err == nil { // or else the note has the statement
				s.granted("let role " + s.role + " set temp_file_limit, to catch up")
			}
		}
	}
	_, err := wal.CatchUpConfig(s.Settings).Check(ctx, &s.server)
	if e, ok := errors.AsType[*hint.Error](err); ok {
		s.detail("note: a backlog will be streamed, which is slower, because " + e.Reason + ". To change that: " + e.Hint)
	}
	return nil
}
