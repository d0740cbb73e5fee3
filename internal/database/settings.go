package database

import (
	"context"
	"net"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/tracing"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state/sidecar"
	"github.com/walferry/walferry/internal/table"
)

// Settings are what the configuration and the command line say about one database. wiring.Process.Open makes a DB of them.
type Settings struct {
	Database   config.Database
	Kafka      config.Kafka
	Sink       config.Sink
	State      config.State
	Checkpoint config.Checkpoint
	Log        zerolog.Logger
	// Tracer gets a span for each sampled event. It is nil if traces are off.
	Tracer *tracing.Tracer
	// Databases is the number of databases in the process, which share its memory equally; 0 means 1.
	Databases int
	// Entries are all databases of the configuration, if they are known.
	Entries []config.Database
	// File is the configuration that Database is from, or nil.
	File *config.Config
	// ExactlyOnce commits events and the checkpoint that covers them in one Kafka transaction.
	ExactlyOnce bool
	// AcceptGap lets the bridge, `walferry init` and `walferry recover` continue once although events may be missing.
	AcceptGap bool
	// AdoptSlot lets the bridge and `walferry init` take over a position that had another destination, or has no checkpoint.
	AdoptSlot bool
	// IgnoresPause lets the bridge that a repair runs publish during a pause, as the rest of the repair does.
	IgnoresPause bool
	// CommandStore is set by DB.WithSidecarStore, so that the bridge that a repair runs has the same store.
	CommandStore *sidecar.Store
	// Offline is set by `walferry route`, which has no servers. A format that would ask one uses placeholders, and says so with a warning in Log.
	Offline bool
	// Admin, if not nil, is an administrator's connection config. `walferry init` and `walferry drop` use it for statements that need ownership.
	Admin *pgx.ConnConfig
	// Reporter is set by a command that prints only what it has changed.
	Reporter
	// Dial and DialPostgres, if not nil, open the connections to brokers and to Postgres.
	Dial         func(ctx context.Context, network, addr string) (net.Conn, error)
	DialPostgres pgconn.DialFunc

	// Use says whether connections to Postgres are kept alive, and used again.
	Use pg.Use

	source.Traits
	// matched is how many entries Resolve has appended to Database.Outbox.
	matched int
	// Matches describes those entries, by schema.table.
	Matches map[string]table.Match
	// Orders has what Resolve has found for the tables with config.Outbox.InfersOrder, by schema.table. See OrderOf.
	Orders map[string]Order
}

// SettingsOf returns the settings of an entry of cfg.
func SettingsOf(cfg *config.Config, entry config.Database, log zerolog.Logger) Settings {
	own := config.For(cfg, entry)
	return Settings{
		Database: entry, Kafka: own.Kafka, Sink: own.Sink, State: own.State, Checkpoint: own.Checkpoint, ExactlyOnce: own.ExactlyOnce(),
		Entries: cfg.Databases, File: cfg, Log: log,
	}
}

// Neighbours returns the other entries of the configuration that name the same Postgres database.
func (o Settings) Neighbours() []config.Database { return config.Neighbours(o.Entries, o.Database) }

// ConnConfig returns the settings of the DSN, with all its hosts. To connect, use DB.PG.
func (o Settings) ConnConfig() (*pgx.ConnConfig, error) {
	cfg, err := o.Database.ConnConfig()
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	if o.DialPostgres != nil {
		cfg.DialFunc = o.DialPostgres
	}
	return cfg, nil
}

// Server returns the entry's server in a process. A DSN with several hosts also needs its Choose.
func (o Settings) Server(process *pg.Process) pg.Server {
	return pg.Server{
		Client: pg.Client{Process: process, Entry: o.Database.Name, Use: o.Use},
		DSN:    o.ConnConfig, DSNFile: o.Database.DSNFile, Way: pg.WayFor(o.Pooled, o.Admin != nil),
	}
}

// SetForCatalog keeps the later queries of a session from waiting for a table's lock, and from being compiled.
func SetForCatalog(ctx context.Context, conn *pgx.Conn) error {
	pg.ForbidReuse(conn)
	_, err := conn.Exec(ctx, `/* walferry:set */ select set_config('lock_timeout', '1s', false), set_config('jit', 'off', false)`)
	return err
}
