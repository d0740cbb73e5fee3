package wiring

import pgstate "github.com/walferry/walferry/internal/impl/state/postgres"

func (o Options) postgresState() pgstate.Store {
	s := pgstate.Store{
		Config: o.ConnConfig, Admin: o.Admin, Key: o.CheckpointKey(), Log: o.Log, Pooled: o.settings().Pooled, Spares: o.spares.Database, Watch: &pgstate.Watch{},
	}
	if o.Sink.File != "" {
		s.CopyPath = o.Sink.File + ".checkpoint"
	}
	if o.State.Elsewhere() {
		s.Config, s.Admin, s.Elsewhere = o.State.ConnConfig, nil, true
		s.Spares = o.spares.State
	}
	return s
}
