// Package wiring builds connections, clients and sinks from the configuration, for the bridge and CLI commands. Passwords and certificates are read
// each time: they may have been rotated.
package wiring

import (
	"context"
	"net"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	kafkabroker "github.com/walferry/walferry/internal/broker/kafka"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/source/known"
	"github.com/walferry/walferry/replication"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// Options hold the connection settings for one database and its sink, and determine its memory limits.
type Options struct {
	Database   config.Database
	Kafka      config.Kafka
	Sink       config.Sink
	State      config.State
	Checkpoint config.Checkpoint
	Log        zerolog.Logger
	// Databases is the number of databases in the process, which share its memory equally; 0 means 1.
	Databases int
	// ExactlyOnce commits events and the checkpoint that covers them in one Kafka transaction.
	ExactlyOnce bool
	// AcceptGap lets the bridge, `walferry init` and `walferry recover` continue once although events may be missing.
	AcceptGap bool
	// Offline is set by `walferry route`, which has no servers. A format that would ask one uses placeholders, and says so with a warning in Log.
	Offline bool
	// Admin, if not nil, is an administrator's connection config. `walferry init` and `walferry drop` use it for statements that need ownership.
	Admin *pgx.ConnConfig
	// Dial and DialPostgres, if not nil, open the connections to brokers and to Postgres; for tests.
	Dial         func(ctx context.Context, network, addr string) (net.Conn, error)
	DialPostgres pgconn.DialFunc

	memory   *known.Memory        // set by Remember
	resolved int                  // how many entries Resolve has appended to Database.Outbox
	others   bool                 // the configuration has more databases
	topics   *kafkasink.Topics    // set by Audited
	clients  *kafkabroker.Clients // set by Shared; if nil, each Kafka client gets its own logger and dialer

	blocked *atomic.Pointer[blockage] // set by Shared
}

// New returns the options for one of the configuration's databases.
func New(cfg *config.Config, db config.Database, log zerolog.Logger) Options {
	return Options{
		Database: db, Kafka: cfg.Kafka, Sink: cfg.Sink, State: cfg.State, Checkpoint: cfg.Checkpoint, ExactlyOnce: cfg.ExactlyOnce(), Log: log,
		others: len(cfg.Databases) > 1,
	}
}

// ConnConfig returns the settings for connecting to the database.
func (o Options) ConnConfig() (*pgx.ConnConfig, error) {
	cfg, err := o.Database.ConnConfig()
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	if o.DialPostgres != nil {
		cfg.DialFunc = o.DialPostgres
	}
	return cfg, nil
}

// ConnectSQL opens a regular (non-replication) connection to the database. With polling it may pass a pooler, so leave nothing in its session.
func (o Options) ConnectSQL(ctx context.Context) (*pgx.Conn, error) {
	cfg, err := o.ConnConfig()
	if err != nil {
		return nil, err
	}
	if o.Database.Polls() {
		return replication.ConnectPooled(ctx, cfg)
	}
	return replication.ConnectSQL(ctx, cfg)
}

// WithSQL opens a regular (non-replication) connection, calls do, and closes the connection. It is meant for autocommit statements.
func (o Options) WithSQL(ctx context.Context, do func(*pgx.Conn) error) error {
	conn, err := o.ConnectSQL(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // statements are autocommitted, so a failed Close loses nothing
	return do(conn)
}
