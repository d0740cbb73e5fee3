// Package database has what the bridge and every command need to work with one database: its settings, its broker, its store and its source.
// It chooses none of them: wiring.Process.Open does. Passwords and certificates are read for each connection, because they may have been rotated.
package database

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/state/sidecar"
	"github.com/walferry/walferry/sink"
)

// DB is one database with its broker, store and source. It holds no connection, and may be copied. PG, Broker, Store and Letters have
// the Settings that they were opened with: see Reopen.
type DB struct {
	Settings
	PG      pg.Server
	Broker  broker.Broker
	Store   state.Store   // nil without checkpoints
	Letters state.Letters // nil without a place for dead letters
	// Sidecar has the checkpoint of a slot that is published to a file without a Store. Otherwise it is "".
	Sidecar sidecar.File

	// NewSource returns the source for the tables that a DB has now. Call Source.
	NewSource func(DB) source.Source
	// Owners has one source of each kind. Any of them may have written the stored values, because a database can change its source.
	Owners []source.Owner
	// ReadDeployment returns the facts about the deployment that has the name or the slot of a DB. Call Compare.
	ReadDeployment func(context.Context, DB, *pgx.Conn) (edit.Deployment, error)
	// Process has opened the DB. Call Reopen or OpenEntry.
	Process Opener
	// Classify returns the class of an error of a sink or a store, and a hint for the operator. ok is false for other errors.
	Classify func(err error) (class sink.Class, hint string, ok bool)

	memory *history.Memory // set by Remember
}

// Opener opens the entries of one process.
type Opener interface{ Open(Settings) DB }

// Source returns where the bridge gets its events. It connects to nothing.
func (db DB) Source() source.Source { return db.NewSource(db) }

// Reopen returns db with changed settings. Its broker, its store and its source are new, so they use those settings too.
func (db DB) Reopen(change func(*Settings)) DB {
	settings := db.Settings
	change(&settings)
	return db.Process.Open(settings)
}

// OpenEntry returns another entry of db.File.
func (db DB) OpenEntry(entry config.Database) DB {
	settings := SettingsOf(db.File, entry, db.Log)
	settings.Tracer = db.Tracer
	settings.Use = db.Use
	return db.Process.Open(settings)
}

// NewReader returns a reader of the broker's topics, or nil if the broker cannot be read back.
func (db DB) NewReader(ctx context.Context, p broker.Patience) (broker.Reader, error) {
	if b, ok := db.Broker.(broker.Readable); ok {
		return b.NewReader(ctx, p)
	}
	return nil, nil
}
