package wiring

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	pgstate "github.com/walferry/walferry/internal/impl/state/postgres"
	"github.com/walferry/walferry/internal/state/sidecar"
)

// WithWatch returns a copy of o whose stores in Postgres share one connection for what they repeat: see state.Followed.
func WithWatch(o Options) Options {
	o.watch = &pgstate.Watch{}
	return o
}

func (o Options) postgresState() pgstate.Store {
	s := pgstate.Store{
		Config: o.ConnConfig, Admin: o.Admin, Key: o.CheckpointKey(), Log: o.Log, Pooled: o.settings().Pooled, Watch: cmp.Or(o.watch, &pgstate.Watch{}),
		Granted: o.rest.Granted,
		ForeignPublications: func(ctx context.Context, conn *pgx.Conn, schema string) ([]string, error) {
			return database.ForeignPublications(ctx, o.settings(), conn, schema)
		},
	}
	if o.Sink.File != "" {
		s.CopyPath = string(sidecar.Of(o.Sink.File))
	}
	if o.State.Elsewhere() {
		s.Config, s.Admin, s.Elsewhere = o.State.ConnConfig, nil, true
	} else {
		s.ServerConfig = o.settings().ServerConfig
	}
	return s
}
