package setup

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
)

// checkStream fails if a new slot could not be read over the DSN, as through a pooler that passes on only ordinary connections.
func (s *setup) checkStream(ctx context.Context) error {
	if s.slot != nil {
		return nil
	}
	creator, err := s.slotCreator(ctx)
	if err == nil {
		creator.Close(ctx)
	}
	// Creating the slot has a better hint for missing rights, and walsenders that are all in use may be free later.
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && (e.Code == insufficientPrivilege || e.Code == "53300") {
		return nil
	}
	return err
}
