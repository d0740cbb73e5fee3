package source

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// Drop is what `walferry drop` gives a source. The connections stay open until all removals are done.
type Drop struct {
	Conn   *pgx.Conn // as the administrator, or else as walferry's role
	Server replication.Server
	Tables bool // the outbox tables and the dead letters are dropped too
	// ConnectRole returns a connection as walferry's role, or Conn if that role can no longer log in.
	ConnectRole func(context.Context) (*pgx.Conn, error)
	// CheckOwner fails with a *ForeignError if the stored values and the dead letters may be those of another database.
	CheckOwner func(context.Context) error
	// HasNoState says that the store was read, and has no value of this deployment.
	HasNoState bool
	// Say tells the user of something that stays. SayLast does so after all other lines.
	Say, SayLast func(string)
}

// Removal is one thing that `walferry drop` removes.
type Removal struct {
	What string
	Lost string // what the user loses with it; "" if nothing
	Do   func(context.Context) error
	// Essential says that a bridge runs on it. If it cannot be removed, a bridge may have just started, so nothing else is removed.
	Essential bool
}

// DropObject returns a Removal that runs DROP. what is the object's type and quoted name, such as `table "outbox"`.
func DropObject(conn *pgx.Conn, what, lost string) Removal {
	return Removal{What: what, Lost: lost, Do: func(ctx context.Context) error {
		return searchpath.Exec(ctx, conn, "DROP "+what)
	}}
}
