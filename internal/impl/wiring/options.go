package wiring

import (
	"context"
	"net"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/tracing"
	kafkabroker "github.com/walferry/walferry/internal/impl/broker/kafka"
	pgstate "github.com/walferry/walferry/internal/impl/state/postgres"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// Options hold the connection settings for one database and its sink, and determine its memory limits. They are public as a part of
// bridge.Options, so fields and methods stay. walferry itself works with the result of Open.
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

	rest database.Settings // the settings that have no field above; of the others, only the field above counts

	compares bool                 // set by WithComparison
	recovers bool                 // set by WithRecovery
	watch    *pgstate.Watch       // set by WithWatch; if nil, each store gets its own
	topics   *kafkasink.Topics    // set by WithTopics
	clients  *kafkabroker.Clients // set by Shared; if nil, each Kafka client gets its own logger and dialer
	standIns *standIns            // set by WithStandIns

	otherLeader func(context.Context) string // set by WithOtherLeader
}

// New returns the options for one of the configuration's databases.
func New(cfg *config.Config, db config.Database, log zerolog.Logger) Options {
	own := config.For(cfg, db)
	return Options{
		Database: db, Kafka: own.Kafka, Sink: own.Sink, State: own.State, Checkpoint: own.Checkpoint, ExactlyOnce: own.ExactlyOnce(), Log: log,
		rest: database.Settings{Entries: cfg.Databases, File: cfg},
	}
}

// WithTracer returns options whose events are traced by t, which may be nil.
func WithTracer(o Options, t *tracing.Tracer) Options {
	o.rest.Tracer = t
	return o
}

// WithComparison returns options with which a bridge compares its configuration with the deployment before it takes the source, or waits for it.
// Any other bridge checks only its destination, once it leads.
func WithComparison(o Options) Options {
	o.compares = true
	return o
}

// Compares reports whether o comes from WithComparison.
func Compares(o Options) bool { return o.compares }

// WithRecovery returns the options of a bridge that runs with --recover.
func WithRecovery(o Options) Options {
	o.recovers = true
	return o
}

// Recovers reports whether o comes from WithRecovery.
func Recovers(o Options) bool { return o.recovers }

// WithOtherLeader returns options whose OtherLeader calls find.
func WithOtherLeader(o Options, find func(context.Context) string) Options {
	o.otherLeader = find
	return o
}

// OtherLeader names another instance that says that it leads, or returns "".
func OtherLeader(ctx context.Context, o Options) string {
	if o.otherLeader == nil {
		return ""
	}
	return o.otherLeader(ctx)
}

// OptionsOf returns the options with which Open returns a database with the settings s. They are for a bridge, which opens
// its database itself. Other code calls Reopen.
func OptionsOf(s database.Settings) Options {
	return Options{
		Database: s.Database, Kafka: s.Kafka, Sink: s.Sink, State: s.State, Checkpoint: s.Checkpoint, Log: s.Log, Databases: s.Databases,
		ExactlyOnce: s.ExactlyOnce, AcceptGap: s.AcceptGap, Offline: s.Offline, Admin: s.Admin, Dial: s.Dial, DialPostgres: s.DialPostgres,
		rest: s,
	}
}

func (o Options) settings() database.Settings {
	s := o.rest
	s.Database = o.Database
	s.Kafka = o.Kafka
	s.Sink = o.Sink
	s.State = o.State
	s.Checkpoint = o.Checkpoint
	s.Log = o.Log
	s.Databases = o.Databases
	s.ExactlyOnce = o.ExactlyOnce
	s.AcceptGap = o.AcceptGap
	s.Offline = o.Offline
	s.Admin = o.Admin
	s.Dial = o.Dial
	s.DialPostgres = o.DialPostgres
	s.Traits = sourceOf(&o.Database).traits
	return s
}
