package wiring

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// source returns the columns to read for a valid routing, and what the router does with them. It connects to nothing.
func (o Options) source(r *config.Routing) (decode.Columns, route.Source) {
	columns := r.Columns.Decode()
	columns[decode.RoleAggregateID].Nullable = r.AllowNullKey
	for _, header := range slices.Sorted(maps.Keys(r.Headers)) {
		if i := columns.Need(r.Headers[header]); columns[i].Header == "" {
			columns[i].Header = header
		} else {
			columns = append(columns, decode.Column{Name: r.Headers[header], Header: header})
		}
	}
	s := route.Source{
		Allowed: r.AllowedTopics, ClaimCheck: r.OnPoisonKind[string(route.TooLarge)] == config.ClaimCheck,
		Steps: route.RoleSteps(columns, o.Kafka.PositionHeader), KeyBytes: r.KeyIsBytes(),
	}
	s.Topic, _ = route.ParseTemplate(r.Topic, &columns) // config.Parse has checked it
	if d := r.DebeziumOptions; d != nil {
		s.Rename, s.Steps = d.Rename, slices.Insert(s.Steps, 0, d.Step(&columns, o.describe, int(o.Kafka.MaxRecord)))
	}
	s.Steps = slices.Insert(s.Steps, 0, noLargeObjects)
	switch r.Tombstones {
	case "on_empty":
		s.Steps = append(s.Steps, route.EmptyAsTombstone)
	case "never":
		s.Steps = append(s.Steps, route.NoTombstone)
	}
	o.format(r, &columns, &s)
	return columns, s
}

// Tables returns the outbox tables in two forms: for the decoder, and as the tables and columns that the publication must include.
func (o Options) Tables() (tables []decode.Table, published []replication.Table) {
	for _, t := range o.Database.Outbox {
		table := o.Table(t)
		tables, published = append(tables, table), append(published, Published(table))
	}
	return tables, published
}

// Table converts an outbox table's configuration to the form that the decoder uses.
func (o Options) Table(outbox config.Outbox) decode.Table {
	schema, name, _ := strings.Cut(outbox.Table, ".")
	columns, _ := o.source(&outbox.Routing)
	return decode.Table{Schema: schema, Name: name, Columns: columns}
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
	cfg := decode.Config{MaxRecord: int(o.Kafka.MaxRecord)}
	for _, t := range slices.Concat(o.Database.Outbox, o.Database.Patterns) {
		cfg.Tables = append(cfg.Tables, o.Table(t))
	}
	for _, m := range o.Database.Messages {
		members, _ := o.source(&m.Routing)
		cfg.Messages = append(cfg.Messages, decode.Messages{Prefix: m.Prefix, Members: members})
	}
	return cfg
}

// RouteConfig returns the settings that make messages of events.
func (o Options) RouteConfig() route.Config {
	cfg := route.Config{
		PositionHeader: o.Kafka.PositionHeader, MaxRecord: int(o.Kafka.MaxRecord), Database: o.Database.Name,
		Reserved: []string{o.Checkpoint.Topic, o.Kafka.DeadLetterTopic}, OtherBroker: !o.Sink.IsKafka() && o.Sink.File == "",
	}
	for _, r := range o.Database.Sources() {
		_, source := o.source(r)
		cfg.Sources = append(cfg.Sources, source)
	}
	return cfg
}

// Decoding is Options.DecodeConfig for rows that may be older than the configuration: see Remember. If former is true and no message
// prefix is configured, it decodes those with config.FormerPrefix.
func Decoding(o Options, former bool) decode.Config {
	cfg := o.DecodeConfig()
	cfg.History = Memory(o)
	if former && !o.Database.PrefixGiven && len(cfg.Messages) > 0 {
		cfg.Messages[0].Prefix = cmp.Or(cfg.Messages[0].Prefix, config.FormerPrefix)
	}
	return cfg
}

// Queries returns a query for all rows of each outbox table. Call Options.Resolve first.
func Queries(o Options) (queries []table.Query) {
	for i, t := range o.Database.Outbox {
		queries = append(queries, table.Query{Table: o.Table(t), Source: i, OrderColumn: t.OrderColumn})
	}
	return queries
}

// OpenTables takes a snapshot of the database, and then resolves the patterns of o, so that it has every table that the snapshot sees.
func OpenTables(ctx context.Context, o *Options) (*table.Snapshot, error) {
	cfg, err := o.ConnConfig()
	if err != nil {
		return nil, err
	}
	open := table.Open
	if o.Database.Polls() {
		open = table.OpenPooled
	}
	snapshot, err := open(ctx, cfg, "")
	if err != nil {
		return nil, err
	}
	if err := snapshot.With(func(conn *pgx.Conn) error { return o.Resolve(ctx, conn) }); err != nil {
		snapshot.Close(ctx)
		return nil, err
	}
	return snapshot, nil
}

// SharesIDs reports whether several tables may publish to one topic, so that two events there may have the same id.
func SharesIDs(o Options) bool {
	return o.others || len(o.Database.Outbox) > 1 || len(o.Database.Patterns) > 0
}

// OwnTimes reports whether a record's time may come from a column. Otherwise it is the time of its commit, or later.
func OwnTimes(o Options) bool {
	return slices.ContainsFunc(o.Database.Sources(), func(r *config.Routing) bool {
		return r.Columns[decode.Role("timestamp")] != "" || r.DebeziumOptions != nil
	})
}

// TopicPatterns returns patterns for decode.Match. The topic of every event matches one of them.
func TopicPatterns(o Options) (patterns []string) {
	for _, source := range o.RouteConfig().Sources {
		patterns = append(patterns, source.Patterns()...)
	}
	return slices.Compact(patterns)
}

// UsedTopics is TopicPatterns without those of logical messages that are turned off.
func UsedTopics(o Options) []string {
	o.Database.Messages = slices.DeleteFunc(slices.Clone(o.Database.Messages), func(m config.Messages) bool { return m.Prefix == "" })
	return TopicPatterns(o)
}

// Publishing returns the configuration of a sink for events from the WAL.
func Publishing(o Options) broker.Config {
	routes := o.RouteConfig()
	if !o.Offline && !o.Database.Polls() { // a polled row was just read
		routes.Gone = (&claims{o: o, lock: make(chan struct{}, 1)}).gone
	}
	return broker.Config{
		Config: sink.Config{Route: routes, MaxBuffered: o.Limits().Buffered},
		Screen: slices.ContainsFunc(o.Database.Sources(), func(r *config.Routing) bool { return r.Policy(route.Refused) == config.DeadLetter }),

		Waiting: o.waiting,
	}
}

// PublishingRows is Publishing for rows that are read from the outbox tables. Their records say so, and have no position.
func PublishingRows(o Options) broker.Config {
	cfg := Publishing(o)
	cfg.Route.Gone = nil
	cfg.Route.PositionHeader, cfg.Route.Headers = "", []route.Header{{Key: event.HeaderSource, Value: []byte(event.SourceTable)}}
	return cfg
}

// Resolve adds the tables that match Database.Patterns now to Database.Outbox. Commands that read or change tables call it first. Like the
// bridge, it ignores a table that is neither published nor written to.
func (o *Options) Resolve(ctx context.Context, conn *pgx.Conn) error {
	return o.resolve(ctx, conn, false)
}

// ResolveAll is like Resolve, but ignores no table.
func (o *Options) ResolveAll(ctx context.Context, conn *pgx.Conn) error {
	return o.resolve(ctx, conn, true)
}

func (o *Options) resolve(ctx context.Context, conn *pgx.Conn, all bool) error {
	db, known := &o.Database, map[string]bool{}
	var patterns []string
	for _, p := range db.Patterns {
		patterns = append(patterns, p.Table)
	}
	if patterns == nil {
		return nil
	}
	matches, err := replication.MatchTables(ctx, conn, db.Publication, patterns)
	db.Outbox = slices.Clone(db.Outbox) // copies of o share the array
	for _, t := range db.Outbox {
		known[t.Table] = true
	}
	for _, m := range matches {
		t := db.Patterns[m.Pattern]
		if t.Table = m.Schema + "." + m.Name; strings.Contains(m.Schema, ".") || strings.Contains(t.Table, "*") {
			return hint.Errorf("rename it", "table %s matches a pattern, but walferry cannot read a table with * in its name, or with a dot in its schema's", t.Table)
		}
		if !known[t.Table] && (all || !m.Empty) {
			db.Outbox = append(db.Outbox, t)
			o.resolved++
		}
	}
	return err
}
