package database

import (
	"context"

	"github.com/walferry/walferry/internal/lib/spare"
)

// Spares are the idle connections of tasks that repeat. With the zero value, each connection is closed after its use.
type Spares struct {
	Database *spare.Pool
	State    *spare.Pool // to state.dsn
}

// NewSpares returns empty Spares. pooled is that of source.Traits.
func NewSpares(pooled bool) Spares {
	return Spares{Database: &spare.Pool{Pooled: pooled}, State: &spare.Pool{Pooled: pooled}}
}

// Clear closes the idle connections of Spares from NewSpares.
func (s Spares) Clear(ctx context.Context) {
	s.Database.Clear(ctx)
	s.State.Clear(ctx)
}
