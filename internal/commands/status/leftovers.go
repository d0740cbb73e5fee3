package status

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/delivery/readers"
)

// findLeftovers adds the slots that the configuration has left behind. It also looks if the entry's own slot is missing, as after a change of its name.
func (r *Report) findLeftovers(ctx context.Context, v *View) {
	if postgresIsDown := v.classOf(v.inquire(ctx).err) == bridge.Retry; postgresIsDown {
		return
	}
	db := v.DB
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	err := db.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		r.Leftovers, err = readers.Leftovers(ctx, conn, &db.Database, db.Entries)
		return err
	})
	if err != nil && !r.SlotUnusable() { // otherwise the report has the cause already
		r.Errors = append(r.Errors, err.Error())
	}
}
