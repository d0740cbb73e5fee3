package wiring

import (
	"context"
	"net"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	kafkabroker "github.com/walferry/walferry/internal/impl/broker/kafka"
	pgstate "github.com/walferry/walferry/internal/impl/state/postgres"
	"github.com/walferry/walferry/internal/proof/table"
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

	resolved     int                    // as database.Settings.Resolved
	matches      map[string]table.Match // as database.Settings.Matches
	readsRows    bool                   // as database.Settings.ReadsRows
	missingOrder map[string]bool        // as database.Settings.MissingOrder
	ignoresPause bool                   // as database.Settings.IgnoresPause
	adoptsSlot   bool                   // as database.Settings.AdoptSlot
	asides       database.Asides        // as database.Settings.Asides
	compares     bool                   // set by WithComparison
	others       bool                   // as database.Settings.Others
	entries      []config.Database      // as database.Settings.Entries
	file         *config.Config         // as database.Settings.File
	watch        *pgstate.Watch         // set by WithWatch; if nil, each store gets its own
	topics       *kafkasink.Topics      // set by WithTopics
	clients      *kafkabroker.Clients   // set by Shared; if nil, each Kafka client gets its own logger and dialer
	standIns     *standIns              // set by WithStandIns
}

// New returns the options for one of the configuration's databases.
func New(cfg *config.Config, db config.Database, log zerolog.Logger) Options {
	own := config.For(cfg, db)
	sharesBroker := func(other config.Database) bool {
		return other.Name != db.Name && config.MayShareBroker(own, config.For(cfg, other))
	}
	return Options{
		Database: db, Kafka: own.Kafka, Sink: own.Sink, State: own.State, Checkpoint: own.Checkpoint, ExactlyOnce: own.ExactlyOnce(), Log: log,
		others: slices.ContainsFunc(cfg.Databases, sharesBroker), entries: cfg.Databases, file: cfg,
	}
}

// WithComparison returns options with which a bridge compares its configuration with the deployment before it takes the source, or waits for it.
// Any other bridge checks only its destination, once it leads.
func WithComparison(o Options) Options {
	o.compares = true
	return o
}

// Compares reports whether o comes from WithComparison.
func Compares(o Options) bool { return o.compares }

// OptionsOf returns the options with which Open returns a database with the settings s.
func OptionsOf(s database.Settings) Options {
	return Options{
		Database: s.Database, Kafka: s.Kafka, Sink: s.Sink, State: s.State, Checkpoint: s.Checkpoint, Log: s.Log, Databases: s.Databases,
		ExactlyOnce: s.ExactlyOnce, AcceptGap: s.AcceptGap, Offline: s.Offline, Admin: s.Admin, Dial: s.Dial, DialPostgres: s.DialPostgres,
		resolved: s.Resolved, missingOrder: s.MissingOrder, others: s.Others, entries: s.Entries, ignoresPause: s.IgnoresPause, adoptsSlot: s.AdoptSlot,
		file: s.File, asides: s.Asides, matches: s.Matches, readsRows: s.ReadsRows,
	}
}

func (o Options) settings() database.Settings {
	return database.Settings{
		Database: o.Database, Kafka: o.Kafka, Sink: o.Sink, State: o.State, Checkpoint: o.Checkpoint, Log: o.Log, Databases: o.Databases,
		ExactlyOnce: o.ExactlyOnce, AcceptGap: o.AcceptGap, Offline: o.Offline, Admin: o.Admin, Dial: o.Dial, DialPostgres: o.DialPostgres,
		Resolved: o.resolved, MissingOrder: o.missingOrder, Others: o.others, Entries: o.entries, IgnoresPause: o.ignoresPause,
		Traits: sourceOf(&o.Database).traits, AdoptSlot: o.adoptsSlot, File: o.file, Asides: o.asides, Matches: o.matches, ReadsRows: o.readsRows,
	}
}
