package setup

import (
	"context"
	"errors"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/replication"
)

// checkStream fails if a new slot could not be read over the DSN, as through a pooler that passes on no streams.
func (s *setup) checkStream(ctx context.Context) error {
	if s.slot != nil {
		return nil
	}
	cfg, err := s.ServerConfig(ctx)
	if err != nil {
		return err
	}
	_, err = replication.ProbeStream(ctx, cfg, s.server)
	// Creating the slot has a better hint for missing rights, and walsenders that are all in use may be free later.
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && (e.Code == pgerrcode.InsufficientPrivilege || e.Code == pgerrcode.TooManyConnections) {
		return nil
	}
	return err
}
