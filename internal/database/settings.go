package database

import (
	"context"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/tracing"
	"github.com/walferry/walferry/internal/lib/reuse"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state/sidecar"
)

// Settings are what the configuration says about one database. With them alone, only Postgres can be reached.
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

	// ReadHistory is DB.History. It is nil unless the checkpoint decides between servers.
	ReadHistory func(context.Context) (History, error)

	source.Traits
	// Resolved is how many entries Resolve has appended to Database.Outbox.
	Resolved int
	// Matches describes those entries, by schema.table.
	Matches map[string]table.Match
	// Orders has what Resolve has found for the tables with config.Outbox.InfersOrder, by schema.table. See OrderOf.
	Orders map[string]Order
}

// Neighbours returns the other entries of the configuration that name the same Postgres database.
func (o Settings) Neighbours() []config.Database { return config.Neighbours(o.Entries, o.Database) }

// ConnConfig returns the settings of the DSN, with all its hosts. To connect, use ServerConfig.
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

// ConnectSQL opens a regular (non-replication) connection to the database. If it may pass a pooler, leave nothing in its session.
// In a command, it may return a connection that an earlier WithSQL has used.
func (o Settings) ConnectSQL(ctx context.Context) (*pgx.Conn, error) {
	cfg, err := o.ServerConfig(ctx)
	if err != nil {
		return nil, err
	}
	return o.ConnectAs(ctx, cfg)
}

// Disconnect closes a connection, also after ctx has ended. It waits at most a second for the server.
func Disconnect(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = conn.Close(ctx) // Postgres rolls back what is not committed
}

// ConnectAs is ConnectSQL with another connection config, such as Admin.
func (o Settings) ConnectAs(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	return searchpath.WayFor(o.Pooled, o.Admin != nil).Connect(ctx, cfg, "SQL of "+o.Database.Name)
}

// WithSQL calls do with a regular (non-replication) connection. It is meant for autocommit statements.
// A command may use the connection again, unless do fails or calls reuse.Forbid.
func (o Settings) WithSQL(ctx context.Context, do func(*pgx.Conn) error) error {
	conn, err := o.ConnectSQL(ctx)
	if err != nil {
		return err
	}
	defer reuse.Release(conn)
	if err = do(conn); err != nil {
		reuse.Forbid(conn)
	}
	return err
}

// SetForCatalog keeps the later queries of a session from waiting for a table's lock, and from being compiled.
func SetForCatalog(ctx context.Context, conn *pgx.Conn) error {
	reuse.Forbid(conn)
	_, err := conn.Exec(ctx, `/* walferry:set */ select set_config('lock_timeout', '1s', false), set_config('jit', 'off', false)`)
	return err
}
