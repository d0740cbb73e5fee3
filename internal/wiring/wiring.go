// Package wiring builds connections, clients and sinks from the configuration, for the bridge and CLI commands. Passwords and certificates are read
// each time: they may have been rotated.
package wiring

import (
	"context"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/replication"
)

// Options hold the connection settings for one database and its sink, and determine its memory limits.
type Options struct {
	Database   config.Database
	Kafka      config.Kafka
	Sink       config.Sink
	Checkpoint config.Checkpoint
	Log        zerolog.Logger
	// Databases is the number of databases in the process, which share its memory equally; 0 means 1.
	Databases int
	// ExactlyOnce commits events and the checkpoint that covers them in one Kafka transaction.
	ExactlyOnce bool
	// AcceptGap lets the bridge, `walferry init` and `walferry recover` continue once although events may be missing.
	AcceptGap bool
	// Admin, if not nil, is an administrator's connection config. `walferry init` and `walferry drop` use it for statements that need ownership.
	Admin *pgx.ConnConfig
	// Dial and DialPostgres, if not nil, open the connections to brokers and to Postgres; for tests.
	Dial         func(ctx context.Context, network, addr string) (net.Conn, error)
	DialPostgres pgconn.DialFunc

	clients *clients // set by Shared; if nil, each Kafka client gets its own logger and dialer
}

// New returns the options for one of the configuration's databases.
func New(cfg *config.Config, db config.Database, log zerolog.Logger) Options {
	return Options{Database: db, Kafka: cfg.Kafka, Sink: cfg.Sink, Checkpoint: cfg.Checkpoint, ExactlyOnce: cfg.ExactlyOnce(), Log: log}
}

// ConnConfig returns the settings for connecting to the database.
func (o Options) ConnConfig() (*pgx.ConnConfig, error) {
	cfg, err := o.Database.ConnConfig()
	if err != nil {
		return nil, &SecretsError{err}
	}
	if o.DialPostgres != nil {
		cfg.DialFunc = o.DialPostgres
	}
	return cfg, nil
}

// ConnectSQL opens a regular (non-replication) connection to the database.
func (o Options) ConnectSQL(ctx context.Context) (*pgx.Conn, error) {
	cfg, err := o.ConnConfig()
	if err != nil {
		return nil, err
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

// Tables returns the outbox tables in two forms: for the decoder, and as the tables and columns that the publication must include.
func (o Options) Tables() (tables []decode.Table, published []replication.Table) {
	for _, t := range o.Database.Outbox {
		table := OutboxTable(t)
		tables, published = append(tables, table), append(published, Published(table))
	}
	return tables, published
}

// OutboxTable converts an outbox table's configuration to the form that the decoder uses.
func OutboxTable(o config.Outbox) decode.Table {
	schema, name, _ := strings.Cut(o.Table, ".")
	columns := decode.DefaultColumns()
	for role := range columns {
		columns[role].Name = o.Columns[role]
	}
	return decode.Table{Schema: schema, Name: name, Columns: withHeaders(columns, o.Headers, o.AllowNullKey)}
}

// withHeaders assigns each Kafka header name to the column that supplies its value. It appends any such column that is not yet in columns.
func withHeaders(columns decode.Columns, headers map[string]string, nullKey bool) decode.Columns {
	columns[decode.RoleAggregateID].Nullable = nullKey
	for _, header := range slices.Sorted(maps.Keys(headers)) {
		i := slices.IndexFunc(columns, func(c decode.Column) bool { return c.Name == headers[header] })
		if i < 0 {
			i, columns = len(columns), append(columns, decode.Column{Name: headers[header]})
		}
		columns[i].Header = header
	}
	return columns
}

// Published returns the name of outbox table t and those of its columns that the publication must include.
func Published(t decode.Table) replication.Table {
	r := replication.Table{Schema: t.Schema, Name: t.Name}
	for i, c := range t.Columns {
		if t.Columns.Needed(i) {
			r.Columns = append(r.Columns, c.Name)
		}
	}
	return r
}

// DecodeConfig returns the configuration of the pgoutput decoder. The caller must set SystemID, OIDs and Timeline, which depend on the server.
func (o Options) DecodeConfig() decode.Config {
	tables, _ := o.Tables()
	messages := o.Database.Messages
	members := withHeaders(decode.DefaultColumns(), messages.Headers, messages.AllowNullKey)
	return decode.Config{Tables: tables, Prefix: messages.Prefix, Members: members, MaxRecord: int(o.Kafka.MaxRecord)}
}

// SecretsError reports a password or a certificate that cannot be read.
type SecretsError struct{ Err error }

func (e *SecretsError) Error() string { return e.Err.Error() }

func (e *SecretsError) Unwrap() error { return e.Err }
