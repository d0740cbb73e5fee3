package wiring

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/checkpoint/kafkastore"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/format/schema"
	kafkabroker "github.com/walferry/walferry/internal/impl/broker/kafka"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// The methods in this file are public through bridge.Options. walferry itself uses those of database.DB.

// KafkaClient returns the kgo options for connecting to the brokers. Secrets are reread for each connection, because they may be rotated.
func (o Options) KafkaClient() (kafkabroker.ClientOptions, error) { return o.kafka().Client() }

// SinkConfig returns the Kafka sink's configuration. The caller adds the connection options and any state shared between sinks.
func (o Options) SinkConfig() kafkasink.Config {
	return o.kafka().SinkConfig(o.settings().Publishing())
}

// TableSinkConfig is like SinkConfig, but for rows read from the outbox tables instead of the WAL. Their Kafka records have no position header, and
// get a header that marks them as read from a table.
func (o Options) TableSinkConfig() kafkasink.Config {
	return o.kafka().SinkConfig(o.settings().PublishingRows())
}

// OpenSink opens the configured sink with freshly read secrets. Sinks other than Kafka use only cfg.Config.
func (o Options) OpenSink(ctx context.Context, cfg kafkasink.Config) (sink.Sink, error) {
	if k, ok := brokerOf(o).(kafkabroker.Broker); ok {
		return k.OpenSink(ctx, cfg)
	}
	return brokerOf(o).Open(ctx, broker.Config{Config: cfg.Config, Sources: o.Database.Sources()})
}

// Checkpoints returns the configuration of the database's checkpoint store in Kafka. systemID, the Postgres system identifier, may be empty unless
// a Store is opened.
func (o Options) Checkpoints(systemID string) (kafkastore.Config, error) {
	return o.kafkaState().Config(systemID)
}

// ConnConfig returns the settings for connecting to the database.
func (o Options) ConnConfig() (*pgx.ConnConfig, error) {
	return o.settings().ConnConfig()
}

// ConnectSQL opens a regular (non-replication) connection to the database. It has the search path of the role.
func (o Options) ConnectSQL(ctx context.Context) (*pgx.Conn, error) {
	settings := o.settings()
	cfg, err := settings.ConnConfig()
	switch {
	case err != nil:
		return nil, err
	case settings.Pooled:
		return replication.ConnectPooled(ctx, cfg)
	}
	return replication.ConnectSQL(ctx, cfg)
}

// WithSQL opens a regular (non-replication) connection, calls do, and closes the connection.
func (o Options) WithSQL(ctx context.Context, do func(*pgx.Conn) error) error {
	conn, err := o.ConnectSQL(ctx)
	if err != nil {
		return err
	}
	defer database.Disconnect(ctx, conn)
	return do(conn)
}

// Limits returns the limits of the database.
func (o Options) Limits() database.Limits {
	return o.settings().Limits()
}

// CheckpointKey returns the key of the database's checkpoint.
func (o Options) CheckpointKey() string {
	return o.settings().CheckpointKey()
}

// NoCheckpoint returns the error for a slot without a checkpoint.
func (o Options) NoCheckpoint() error {
	return Open(o).NoCheckpoint()
}

// PrepareCheckpoints makes sure that checkpoints can be written, and tells did what it creates.
func (o Options) PrepareCheckpoints(ctx context.Context, systemID string, did func(string)) error {
	return Open(o).PrepareCheckpoints(ctx, systemID, did)
}

// ReadCheckpoint returns the checkpoint of the database, or nil if there is none.
func (o Options) ReadCheckpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	return Open(o).ReadCheckpoint(ctx)
}

// ReadCheckpoints is ReadCheckpoint, and also returns all of the database's stored values.
func (o Options) ReadCheckpoints(ctx context.Context) (c *checkpoint.Checkpoint, values map[string][]byte, err error) {
	return Open(o).ReadCheckpoints(ctx)
}

// FormerMessages reports whether logical messages with the old default prefix still count as events.
func (o Options) FormerMessages(c *checkpoint.Checkpoint) bool {
	return o.settings().FormerMessages(c)
}

// IndexKept returns how long to keep entries of the time-to-LSN index.
func (o Options) IndexKept() time.Duration {
	return o.settings().IndexKept()
}

// Schema returns the settings for payloads that have the schema s.
func (o Options) Schema(s config.Schema) schema.Config {
	return o.settings().Schema(s)
}

// Tables returns the outbox tables for the decoder, and for the publication.
func (o Options) Tables() (tables []decode.Table, published []replication.Table) {
	return o.settings().Tables()
}

// Table converts an outbox table's configuration to the form that the decoder uses.
func (o Options) Table(outbox config.Outbox) decode.Table {
	return o.settings().Table(outbox)
}

// DecodeConfig returns the configuration of the pgoutput decoder.
func (o Options) DecodeConfig() decode.Config {
	return o.settings().DecodeConfig()
}

// RouteConfig returns the settings that make messages of events.
func (o Options) RouteConfig() route.Config {
	return o.settings().RouteConfig()
}

// Resolve adds the tables that match Database.Patterns now to Database.Outbox, except those that are neither published nor written to.
func (o *Options) Resolve(ctx context.Context, conn *pgx.Conn) error {
	s := o.settings()
	err := s.Resolve(ctx, conn)
	o.Database = s.Database
	o.rest = s
	return err
}

// ResolveAll is like Resolve, but ignores no table.
func (o *Options) ResolveAll(ctx context.Context, conn *pgx.Conn) error {
	s := o.settings()
	err := s.ResolveAll(ctx, conn)
	o.Database = s.Database
	o.rest = s
	return err
}
