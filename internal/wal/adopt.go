package wal

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
)

// looksForeign reports whether neither the name of a slot nor its publication shows that walferry has made it.
func looksForeign(slot string, publicationByInit bool) bool {
	return !publicationByInit && !strings.HasPrefix(slot, "walferry")
}

// MayAwaitAdoption reports whether the slot of db, which exists and has no checkpoint, may be that of another program, such as Debezium.
func MayAwaitAdoption(ctx context.Context, db database.DB, conn *pgx.Conn) (bool, error) {
	var byInit bool
	err := conn.QueryRow(ctx, `select coalesce(split_part(obj_description(oid, 'pg_publication'), chr(10), 1) = $2, false)
		from pg_catalog.pg_publication where pubname = $1`, db.Database.Publication, database.CreatedByInit).Scan(&byInit)
	switch {
	case errors.Is(err, pgx.ErrNoRows): // the slot cannot be streamed without it
		return false, nil
	case err != nil:
		return false, fmt.Errorf("read the comment of the publication: %w", err)
	}
	return looksForeign(db.Database.Slot, byInit), nil
}
