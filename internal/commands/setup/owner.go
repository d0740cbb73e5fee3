package setup

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
)

// AsOwner calls do with a connection as Run has it for tables: that of the administrator, or else of walferry's role.
func AsOwner(ctx context.Context, db database.DB, do func(*pgx.Conn) error) error {
	s := &target{DB: db}
	defer s.close(ctx)
	if err := s.connectOwner(ctx); err != nil {
		return err
	}
	return do(s.owner)
}
