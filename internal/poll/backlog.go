package poll

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
)

// Target implements source.Source.
func (s Source) Target() guard.Target {
	return guard.Target{
		Deployment: database.DeploymentOf(s.of), Connect: s.db.Connect, Patience: guard.Patience(max(s.db.Interval, s.db.Lease) + s.db.SaveEvery),
		Rows: func(ctx context.Context, conn *pgx.Conn) (*guard.Rows, error) {
			r, waits, err := s.db.Backlog(ctx, conn)
			if !r.Held {
				r.Holder = ""
			}
			if errors.Is(err, ErrLocked) {
				return &guard.Rows{Wait: true, Writes: r.Writes, Holder: r.Holder, Locked: err.Error()}, nil
			}
			return &guard.Rows{Wait: waits, Writes: r.Writes, Holder: r.Holder}, err
		},
	}
}
