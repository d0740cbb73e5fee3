package database

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/debezium"
	"github.com/walferry/walferry/replication"
)

// columns returns the columns to read for a valid routing.
func (o Settings) columns(r *config.Routing) decode.Columns {
	columns, _ := o.columnsAndRoute(r, nil)
	return columns
}

// columnsAndRoute returns the columns of a routing, and what the router does with them. It connects to nothing.
// Only the steps of the route use catalog.
func (o Settings) columnsAndRoute(r *config.Routing, catalog debezium.Catalog) (decode.Columns, route.Source) {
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
		s.Rename, s.Steps = d.Rename, slices.Insert(s.Steps, 0, d.Step(&columns, catalog, int(o.Kafka.MaxRecord)))
	} else if r.Columns[decode.Role("tracecontext")] != "" {
		s.Steps = append(s.Steps, route.BareTraceparent())
	}
	s.Steps = slices.Insert(s.Steps, 0, noLargeObjects)
	switch r.Tombstones {
	case "on_empty":
		s.Steps = append(s.Steps, route.EmptyAsTombstone)
	case "never":
		s.Steps = append(s.Steps, route.NoTombstone)
	}
	o.format(r, &columns, &s)
	s.Steps = append(s.Steps, o.amqpSteps(r, &columns)...)
	return columns, s
}

// Tables returns the outbox tables in two forms: for the decoder, and as the tables and columns that the publication must include.
func (o Settings) Tables() (tables []decode.Table, published []replication.Table) {
	for _, t := range o.Database.Outbox {
		table := o.Table(t)
		tables, published = append(tables, table), append(published, Published(table))
	}
	return tables, published
}

// Table converts an outbox table's configuration to the form that the decoder uses.
func (o Settings) Table(outbox config.Outbox) decode.Table {
	schema, name, _ := strings.Cut(outbox.Table, ".")
	columns := o.columns(&outbox.Routing)
	if age := outbox.TimeColumn; o.Database.Audit && age != "" && columns.Index(age) < 0 {
		columns = append(columns, decode.Column{Name: age, Optional: true, Unused: true}) // events must flow without it
	}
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
func (o Settings) DecodeConfig() decode.Config {
	cfg := decode.Config{MaxRecord: int(o.Kafka.MaxRecord)}
	for _, t := range slices.Concat(o.Database.Outbox, o.Database.Patterns) {
		cfg.Tables = append(cfg.Tables, o.Table(t))
	}
	for _, m := range o.Database.Messages {
		members := o.columns(&m.Routing)
		cfg.Messages = append(cfg.Messages, decode.Messages{Prefix: m.Prefix, Members: members})
	}
	return cfg
}

// RouteConfig returns the settings that make messages of events.
func (db DB) RouteConfig() route.Config { return db.routeConfig(db.describe) }

// Routes returns the sources of RouteConfig, for questions about their topics. Their steps must not run.
func (o Settings) Routes() []route.Source { return o.routeConfig(nil).Sources }

func (o Settings) routeConfig(catalog debezium.Catalog) route.Config {
	cfg := route.Config{
		PositionHeader: o.Kafka.PositionHeader, MaxRecord: int(o.Kafka.MaxRecord), Database: o.Database.Name,
		Reserved: []string{o.Checkpoint.Topic, o.Kafka.DeadLetterTopic}, OtherBroker: !o.Sink.IsKafka() && o.Sink.File == "",
		IllegalTopic: config.TopicRule(o.Sink),
	}
	for _, r := range o.Database.Sources() {
		_, source := o.columnsAndRoute(r, catalog)
		cfg.Sources = append(cfg.Sources, source)
	}

	for i, t := range slices.Concat(o.Database.Outbox, o.Database.Patterns) {
		cfg.Sources[i].NamesTable = config.IsTenantTable(o.Entries, &o.Database, t.Table)
		cfg.Sources[i].SharesTopics = o.Database.SharesTopics(&t)
	}
	return cfg
}

// OwnTimes reports whether a record's time may come from a column. Otherwise it is the time of its commit, or later.
func (o Settings) OwnTimes() bool {
	return slices.ContainsFunc(o.Database.Sources(), func(r *config.Routing) bool {
		return r.Columns[decode.Role("timestamp")] != "" || r.DebeziumOptions != nil
	})
}

// TypeHeaders are the names of the headers that may have the type of an event.
type TypeHeaders []string

// TypeHeaders returns those that the configuration fills, and then those that consumers read.
func (o Settings) TypeHeaders() (names TypeHeaders) {
	for _, r := range o.Database.Sources() {
		column := r.Columns[decode.RoleType]
		for _, header := range slices.Sorted(maps.Keys(r.Headers)) {
			if r.Headers[header] == column {
				names = append(names, header)
			}
		}
		if r.DebeziumOptions == nil {
			continue
		}
		if header := r.DebeziumOptions.HeaderOf(cmp.Or(column, "type")); header != "" {
			names = append(names, header)
		}
	}
	return append(slices.Compact(names), "eventType", "ce_type")
}

// TypeOf returns the type of the event in a message, or "" if no header has it.
func (names TypeHeaders) TypeOf(m *route.Message) string {
	for _, name := range names {
		if value, ok := m.Header(name); ok {
			return string(value)
		}
	}
	return ""
}

// TopicPatterns returns patterns for decode.Match. The topic of every event matches one of them.
func (o Settings) TopicPatterns() (patterns []string) {
	for _, source := range o.Routes() {
		patterns = append(patterns, source.Patterns()...)
	}
	return slices.Compact(patterns)
}

// UsedTopics is TopicPatterns without those of logical messages that are turned off, and without those that ignore.topics covers.
func (o Settings) UsedTopics() []string {
	o.Database.Messages = slices.DeleteFunc(slices.Clone(o.Database.Messages), func(m config.Messages) bool { return m.Prefix == "" })
	return slices.DeleteFunc(o.TopicPatterns(), func(pattern string) bool { return config.IgnoresTopic(&o.Database, pattern) })
}
