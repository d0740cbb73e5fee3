package wiring

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state/pgstate"
	"github.com/walferry/walferry/internal/state/sidecar"
)

func (o opening) postgresState() pgstate.Store {
	s := o.settings
	store := pgstate.Store{
		Config: s.ConnConfig, Server: o.server, Admin: s.Admin, Key: s.CheckpointKey(), Log: s.Log, Pooled: s.Pooled,
		Watch: cmp.Or(o.process.watch, &pgstate.Watch{}), Granted: s.Granted,
		ForeignPublications: func(ctx context.Context, conn *pgx.Conn, schema string) ([]string, error) {
			return database.ForeignPublications(ctx, s, conn, schema)
		},
	}
	if s.Sink.File != "" {
		store.CopyPath = string(sidecar.Of(s.Sink.File))
	}
	if s.State.Elsewhere() {
		store.Config, store.Admin, store.Elsewhere = s.State.ConnConfig, nil, true
	}
	return store
}
