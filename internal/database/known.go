package database

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Sources returns what the configuration says about the sources of events.
func (o Settings) Sources() *history.Config {
	db := o.Database
	cfg := &history.Config{IgnoredTables: db.Ignore.Tables, IgnoredPrefixes: db.Ignore.Prefixes}
	for _, t := range slices.Concat(o.ConfiguredOutbox(), db.Patterns) {
		cfg.Tables = append(cfg.Tables, history.Entry{Table: t.Table, Uses: o.uses(&t.Routing), Former: t.FormerColumns})
	}
	for _, m := range db.Messages {
		if m.Prefix != "" {
			cfg.Prefixes = append(cfg.Prefixes, m.Prefix)
		}
	}
	return cfg
}

// uses returns a value for history.Entry.Uses. Its keys are stored, so they must not change.
func (o Settings) uses(r *config.Routing) map[string]string {
	uses, used := map[string]string{}, map[string]bool{}
	add := func(use, column string) { uses[use], used[column] = column, true }
	inTopic := r.Columns.Decode()
	for i := range inTopic {
		inTopic[i].Optional = true
	}
	topic, _ := route.ParseTemplate(r.Topic, &inTopic) // config.Parse has checked it
	for i, c := range inTopic {
		if inTopic.Needed(i) {
			add(fmt.Sprintf("topic %s %d", topic.Pattern(), len(uses)), c.Name)
		}
	}
	for header, column := range r.Headers {
		add("header "+header+history.Optional, column)
	}
	for property, column := range r.Properties {
		add("property "+property+history.Optional, column)
	}
	columns := o.columns(r)
	others := 0
	for i, c := range columns {
		switch {
		case !columns.Needed(i):
		case i < decode.StandardRoles && i != decode.RoleType:
			add(decode.Roles[i].Name, c.Name)
		case i < len(decode.Roles):
			add(decode.Roles[i].Name+history.Optional, c.Name)
		case !used[c.Name]:
			others++
			add(fmt.Sprint("field ", others), c.Name)
		}
	}
	return uses
}

// Remember returns db with the memory of earlier sources that is among the values of its store. Its decoders then read rows by that memory too.
func (db DB) Remember(values state.Values) DB {
	db.memory = history.New(db.Sources(), db.CheckpointKey())
	db.memory.Load(values)
	return db
}

// Recall is Remember for a caller that has not read the store. It does nothing if db has a memory.
func (db DB) Recall(ctx context.Context) (DB, error) {
	store := db.Store
	if db.memory != nil || store == nil {
		return db, nil
	}
	values, err := store.Read(ctx)
	return db.Remember(values), err
}

// RecallNow is Recall, and asks Postgres what the remembered tables are called now. The bridge may not have run since a rename.
func (db DB) RecallNow(ctx context.Context) (DB, error) {
	db, err := db.Recall(ctx)
	if err != nil {
		return db, err
	}
	return db, db.PG.With(ctx, func(conn *pgx.Conn) error {
		server, err := db.Source().ReadServer(ctx, conn)
		if err == nil {
			_, err = formerTables(ctx, db, conn, server.SystemID)
		}
		return err
	})
}

// Memory returns what db knows of earlier sources. Without Remember or Recall, that is only what the configuration says.
func (db DB) Memory() *history.Memory {
	if db.memory == nil {
		db = db.Remember(nil)
	}
	return db.memory
}

// UseSources brings the memory of o up to date for the next writer of the checkpoint, which stores it with history.Memory.Beside. o must come
// from Remember.
func UseSources(ctx context.Context, db DB, values state.Values, server checkpoint.ServerState, p *replication.Publication) error {
	db.memory.Load(values)
	err := db.memory.Adopt(ctx, server.SystemID, p.Membership, db.PG.With)
	db.memory.Use(server.SystemID, server.WALEnd, p)
	return err
}

// CheckSources fails if a table of outbox was renamed, or is spelled otherwise in the catalog. It returns the patterns that match no table, and
// the former sources that still exist.
func CheckSources(ctx context.Context, db DB, conn *pgx.Conn, systemID string) (unmatched []string, former []history.Former, err error) {
	if former, err = formerTables(ctx, db, conn, systemID); err == nil {
		unmatched, err = db.Sources().CheckNames(ctx, conn)
	}
	return unmatched, former, err
}

// formerTables returns the former sources that still exist. It fails if a table that outbox names exists only under another name.
func formerTables(ctx context.Context, db DB, conn *pgx.Conn, systemID string) ([]history.Former, error) {
	tables, err := db.Memory().Survey(ctx, conn, systemID)
	if err != nil {
		return nil, err
	}
	renames := edit.Deployment{Tables: history.Tables{Renamed: tables.Renamed}}
	return tables.Former, edit.Compare(FileOf(db), renames).Err(false)
}

// Decoding is DecodeConfig for rows that may be older than the configuration: see Remember. If former is true and no message
// prefix is configured, it decodes those with config.FormerPrefix.
func (db DB) Decoding(former bool) decode.Config {
	cfg := db.DecodeConfig()
	cfg.History = db.Memory()
	if former && !db.Database.PrefixGiven && len(cfg.Messages) > 0 {
		cfg.Messages[0].Prefix = cmp.Or(cfg.Messages[0].Prefix, config.FormerPrefix)
	}
	return cfg
}
