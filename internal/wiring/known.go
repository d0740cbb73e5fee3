package wiring

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/source/known"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
)

// Sources returns what the configuration says about the sources of events.
func Sources(o Options) *known.Config {
	db := o.Database
	cfg := &known.Config{IgnoredTables: db.Ignore.Tables, IgnoredPrefixes: db.Ignore.Prefixes}
	for _, t := range slices.Concat(db.Outbox[:len(db.Outbox)-o.resolved], db.Patterns) {
		cfg.Tables = append(cfg.Tables, known.Entry{Table: t.Table, Uses: o.uses(&t.Routing), Former: t.FormerColumns})
	}
	for _, m := range db.Messages {
		if m.Prefix != "" {
			cfg.Prefixes = append(cfg.Prefixes, m.Prefix)
		}
	}
	return cfg
}

// uses returns a value for known.Entry.Uses. Its keys are stored, so they must not change.
func (o Options) uses(r *config.Routing) map[string]string {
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
		add("header "+header+known.Optional, column)
	}
	columns, _ := o.source(r)
	others := 0
	for i, c := range columns {
		switch {
		case !columns.Needed(i):
		case i < decode.StandardRoles && i != decode.RoleType:
			add(decode.Roles[i].Name, c.Name)
		case i < len(decode.Roles):
			add(decode.Roles[i].Name+known.Optional, c.Name)
		case !used[c.Name]:
			others++
			add(fmt.Sprint("field ", others), c.Name)
		}
	}
	return uses
}

// Remember returns o with the memory of earlier sources that is among the values of its store. Its decoders then read rows by that memory too.
func Remember(o Options, values state.Values) Options {
	o.memory = known.New(Sources(o), o.CheckpointKey())
	o.memory.Load(values)
	return o
}

// align is known.Memory.Align, by the memory among values.
func (o Options) align(values state.Values, c *checkpoint.Checkpoint, p *replication.Publication) {
	Remember(o, values).memory.Align(c, p)
}

// Recall is Remember for a caller that has not read the store. It does nothing if o has a memory.
func Recall(ctx context.Context, o Options) (Options, error) {
	store := State(o)
	if o.memory != nil || store == nil {
		return o, nil
	}
	values, err := store.Read(ctx)
	return Remember(o, values), err
}

// RecallNow is Recall, and asks Postgres what the remembered tables are called now. The bridge may not have run since a rename.
func RecallNow(ctx context.Context, o Options) (Options, error) {
	o, err := Recall(ctx, o)
	if err != nil {
		return o, err
	}
	return o, o.WithSQL(ctx, func(conn *pgx.Conn) error {
		server, err := ReadServer(ctx, o, conn)
		if err == nil {
			_, err = Memory(o).Survey(ctx, conn, server.SystemID)
		}
		return err
	})
}

// Memory returns what o knows of earlier sources. Without Remember or Recall, that is only what the configuration says.
func Memory(o Options) *known.Memory {
	if o.memory == nil {
		o = Remember(o, nil)
	}
	return o.memory
}

// UseSources brings the memory of o up to date for the next writer of the checkpoint, which stores it with known.Memory.Beside. o must come
// from Remember.
func UseSources(ctx context.Context, o Options, values state.Values, server checkpoint.ServerState, p *replication.Publication) error {
	o.memory.Load(values)
	err := o.memory.Adopt(ctx, server.SystemID, p.Membership, o.WithSQL)
	o.memory.Use(server.SystemID, server.WALEnd, p)
	return err
}

// CheckSources fails if a table of outbox was renamed, or is spelled otherwise in the catalog. It returns the patterns that match no table, and
// the former sources that still exist.
func CheckSources(ctx context.Context, o Options, conn *pgx.Conn, systemID string) (unmatched []string, former []known.Former, err error) {
	if former, err = Memory(o).Survey(ctx, conn, systemID); err == nil {
		unmatched, err = Sources(o).CheckNames(ctx, conn)
	}
	return unmatched, former, err
}
