package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/tracing"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/amqpfields"
	"github.com/walferry/walferry/internal/route/format"
	"github.com/walferry/walferry/internal/route/schema"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/state/filestate"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink/kafka"
)

// Settings are what the configuration and the command line say about one database. wiring.Process.Open makes a DB of them.
type Settings struct {
	Database   config.Database
	Kafka      config.Kafka
	Sink       config.Sink
	State      config.State
	Checkpoint config.Checkpoint
	Log        zerolog.Logger
	// Tracer gets a span for each sampled event. It is nil if traces are off.
	Tracer *tracing.Tracer
	// Databases is the number of databases in the process, which share its memory equally; 0 means 1.
	Databases int
	// Entries are all databases of the configuration, if they are known.
	Entries []config.Database
	// File is the configuration that Database is from, or nil.
	File *config.Config
	// ExactlyOnce commits events and the checkpoint that covers them in one Kafka transaction.
	ExactlyOnce bool
	// AcceptGap lets the bridge, `walferry init` and `walferry recover` continue once although events may be missing.
	AcceptGap bool
	// AdoptSlot lets the bridge and `walferry init` take over a position that had another destination, or has no checkpoint.
	AdoptSlot bool
	// IgnoresPause lets the bridge that a repair runs publish during a pause, as the rest of the repair does.
	IgnoresPause bool
	// CommandStore is set by DB.WithSidecarStore, so that the bridge that a repair runs has the same store.
	CommandStore *filestate.Store
	// Offline is set by `walferry route`, which has no servers. A format that would ask one uses placeholders, and says so with a warning in Log.
	Offline bool
	// Admin, if not nil, is an administrator's connection config. `walferry init` and `walferry drop` use it for statements that need ownership.
	Admin *pgx.ConnConfig
	// Reporter is set by a command that prints only what it has changed.
	Reporter
	// Dial and DialPostgres, if not nil, open the connections to brokers and to Postgres.
	Dial         func(ctx context.Context, network, addr string) (net.Conn, error)
	DialPostgres pgconn.DialFunc

	// Use says whether connections to Postgres are kept alive, and used again.
	Use pg.Use
	// IdleOwner is pg.Client.IdleOwner.
	IdleOwner string

	source.Traits
	// matched is how many entries Resolve has appended to Database.Outbox.
	matched int
	// Matches describes those entries, by schema.table.
	Matches map[string]table.Match
	// Orders has what Resolve has found for the tables with config.Outbox.InfersOrder, by schema.table. See OrderOf.
	Orders map[string]Order
}

// SettingsOf returns the settings of an entry of cfg.
func SettingsOf(cfg *config.Config, entry config.Database, log zerolog.Logger) Settings {
	own := config.For(cfg, entry)
	return Settings{
		Database: entry, Kafka: own.Kafka, Sink: own.Sink, State: own.State, Checkpoint: own.Checkpoint, ExactlyOnce: own.ExactlyOnce(),
		Entries: cfg.Databases, File: cfg, Log: log,
	}
}

// Neighbours returns the other entries of the configuration that name the same Postgres database.
func (o Settings) Neighbours() []config.Database { return config.Neighbours(o.Entries, o.Database) }

// ConnConfig returns the settings of the DSN, with all its hosts. To connect, use DB.PG.
func (o Settings) ConnConfig() (*pgx.ConnConfig, error) {
	cfg, err := o.Database.ConnConfig()
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	if o.DialPostgres != nil {
		cfg.DialFunc = o.DialPostgres
	}
	return cfg, nil
}

// Server returns the entry's server in a process. A DSN with several hosts also needs its Choose.
func (o Settings) Server(process *pg.Process) pg.Server {
	return pg.Server{
		Client: pg.Client{Process: process, Entry: o.Database.Name, Use: o.Use, IdleOwner: o.IdleOwner},
		DSN:    o.ConnConfig, DSNFile: o.Database.DSNFile, Way: pg.WayFor(o.Pooled, o.Admin != nil),
	}
}

// SetForCatalog keeps the later queries of a session from waiting for a table's lock, and from being compiled.
func SetForCatalog(ctx context.Context, conn *pgx.Conn) error {
	pg.ForbidReuse(conn)
	_, err := conn.Exec(ctx, `/* walferry:set */ select set_config('lock_timeout', '1s', false), set_config('jit', 'off', false)`)
	return err
}

// amqpSteps returns the steps that only RabbitMQ needs, and adds their columns to columns.
func (o Settings) amqpSteps(r *config.Routing, columns *decode.Columns) []route.Step {
	if !o.Sink.RabbitMQ.IsSet() {
		return nil
	}
	exchange, _ := amqpfields.ParseExchange(o.Sink.RabbitMQ.Exchange, columns) // config.Parse has checked it
	steps := exchange.Steps(config.TopicRule(o.Sink))
	for _, property := range slices.Sorted(maps.Keys(r.Properties)) {
		steps = append(steps, amqpfields.PropertyStep(property, r.Properties[property], columns))
	}
	if r.Format == config.CloudEventsBinary || r.Format == config.CloudEventsStructured {
		steps = append(steps, format.BindingHeaders(r.Format == config.CloudEventsStructured, "cloudEvents_", "cloudEvents:"))
	}
	if r.TypedHeaders {
		steps = append(steps, amqpfields.TypedStep(r.Columns[decode.Role("headers")]))
	}
	return steps
}

// NotMigrated returns the error for a table with the option external that does not exist. It wraps replication.ErrNoTable.
func NotMigrated(t replication.Table) error {
	return &hint.Error{
		Reason: fmt.Sprintf("table %s does not exist, and walferry does not create it, because outbox.external is set", t),
		Hint:   "run the application's migration, and then `walferry init`. If the table has another name, correct outbox.table",
		Err:    replication.ErrNoTable,
	}
}

// CheckMigrated returns NotMigrated for the first external table that does not exist. It needs no right.
func (o Settings) CheckMigrated(ctx context.Context, conn *pgx.Conn) error {
	var external []string
	for _, t := range o.Database.Outbox {
		if t.External {
			external = append(external, t.Table)
		}
	}
	if external == nil {
		return nil
	}
	var missing string
	err := conn.QueryRow(ctx, `/* walferry:migrated */ select name from unnest($1::text[]) as name where not exists (
		select from pg_catalog.pg_class join pg_catalog.pg_namespace s on s.oid = relnamespace where nspname || '.' || relname = name) limit 1`, external).Scan(&missing)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return fmt.Errorf("look up the external outbox tables: %w", err)
	}
	schema, name, _ := strings.Cut(missing, ".")
	return NotMigrated(replication.Table{Schema: schema, Name: name})
}

// format adds the schema and the format of r to s, and the columns that they need to columns.
func (o Settings) format(r *config.Routing, columns *decode.Columns, s *route.Source) {
	if r.Schema.Type != "" {
		cfg := o.Schema(r.Schema)
		if cfg.UsesType() {
			columns.Need(r.Columns[decode.RoleType])
		}
		if o.Offline {
			cfg.Connect, s.Steps = nil, append(s.Steps, func(context.Context, *route.Message, *decode.Event) error {
				o.Log.Warn().Msg("the schema registry is not asked: the subject is not checked, and a schema ID or message index that walferry adds is 0")
				return nil
			})
		}
		s.Steps = append(s.Steps, cfg.Step())
	}
	switch r.Format {
	case config.Payload:
		if r.ContentType != "" {
			s.Steps = append(s.Steps, format.ContentType(r.ContentType))
		}
	case config.Envelope:
		s.Format = format.Envelope(r.ContentType)
	case config.CloudEventsBinary, config.CloudEventsStructured:
		columns.Need(r.Columns[decode.RoleType])
		source := "/" + o.Database.Name + format.TablePath
		s.Format = format.CloudEvents(r.Format == config.CloudEventsStructured, cmp.Or(r.CloudEventsSource, source), r.ContentType)
	}
}

// Schema returns the settings for payloads that have the schema s. It connects to nothing.
func (o Settings) Schema(s config.Schema) schema.Config {
	return schema.Config{Protobuf: s.IsProtobuf(), Subject: s.Subject, Version: s.Version, Message: s.Message, Framed: s.Framed, Connect: o.registry}
}

func (o Settings) registry() (*sr.Client, error) {
	r := &o.Kafka.SchemaRegistry
	client, secret, err := r.Load()
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	auth := sr.BearerToken(secret) // an empty token is not sent
	if r.Username != "" {
		auth = sr.BasicAuth(r.Username, secret)
	}
	return sr.NewClient(sr.URLs(r.URL), sr.HTTPClient(client), sr.UserAgent("walferry"), auth)
}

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
	renames := configchange.Deployment{Tables: history.Tables{Renamed: tables.Renamed}}
	return tables.Former, configchange.Compare(FileOf(db), renames).Err(false)
}

// matchRow is what the catalog says about a table that a pattern has found.
type matchRow struct {
	Table    string // schema.table
	OID      uint32
	Columns  []string
	Readable []string // the columns that Role may read
	Hidden   bool     // row-level security applies to Role
	Role     string
}

const matchRowsSQL = `/* walferry:matches */ select schema || '.' || name, c.oid, columns, readable, row_security_active(c.oid), current_user::text
	from unnest($1::name[], $2::name[]) as w(schema, name)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name,
	lateral (select array_agg(attname::text) as columns,
			array_agg(attname::text) filter (where (has_schema_privilege(s.oid, 'USAGE') and has_column_privilege(c.oid, attnum, 'SELECT')) is not false) as readable
		from pg_catalog.pg_attribute where attrelid = c.oid and attnum > 0) a`

// findMatches returns the tables that match Database.Patterns, and the matchRow of each by its name.
func (o Settings) findMatches(ctx context.Context, conn *pgx.Conn) ([]replication.Match, map[string]matchRow, error) {
	var patterns []string
	for _, p := range o.Database.Patterns {
		patterns = append(patterns, p.Table)
	}
	for {
		matches, err := replication.MatchTables(ctx, conn, o.Database.Publication, patterns)
		if err != nil || len(matches) == 0 {
			return nil, nil, err
		}
		var schemas, names []string
		for _, m := range matches {
			schemas = append(schemas, m.Schema)
			names = append(names, m.Name)
		}
		rows, _ := conn.Query(ctx, matchRowsSQL, schemas, names) // CollectRows returns the error
		found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[matchRow])
		if err != nil {
			return nil, nil, fmt.Errorf("look up the tables of %s: %w", strings.Join(patterns, ", "), err)
		}
		if len(found) < len(matches) { // one has just been dropped, or has another name now
			continue
		}
		byName := map[string]matchRow{}
		for _, row := range found {
			byName[row.Table] = row
		}
		return matches, byName, nil
	}
}

func (o *Settings) resolvePatterns(ctx context.Context, conn *pgx.Conn, all bool) error {
	db := &o.Database
	if len(db.Patterns) == 0 {
		return nil
	}
	matches, catalog, err := o.findMatches(ctx, conn)
	if err != nil {
		return err
	}
	known := map[string]bool{}
	for _, t := range db.Outbox {
		known[t.Table] = true
	}
	db.Outbox = slices.Clone(db.Outbox) // copies of o share the array and the map
	o.Matches = maps.Collect(maps.All(o.Matches))
	for _, m := range matches {
		t := db.Patterns[m.Pattern]
		t.Table = m.Schema + "." + m.Name
		if strings.Contains(m.Schema, ".") || strings.Contains(t.Table, "*") {
			return hint.Errorf("rename it", "table %s matches a pattern, but walferry cannot read a table with * in its name, or with a dot in its schema's", t.Table)
		}
		isNew := !known[t.Table] && (all || !m.Empty)
		if isNew {
			db.Outbox = append(db.Outbox, t)
			o.matched++
		}
		if _, matchedBefore := o.Matches[t.Table]; isNew || matchedBefore {
			o.Matches[t.Table] = o.newMatch(t, catalog[t.Table])
		}
	}
	return nil
}

// newMatch compares a table with its entry of the configuration.
func (o Settings) newMatch(outbox config.Outbox, row matchRow) table.Match {
	t := Published(o.Table(outbox))
	incomplete := row.checkColumns(t)
	if outbox.OrderColumn != "" && outbox.OrderColumn != config.OwnOrder {
		t.Columns = append(t.Columns, outbox.OrderColumn)
	}
	return table.Match{OID: row.OID, Unfit: cmp.Or(row.checkColumns(t), row.checkRights(t)), Incomplete: incomplete}
}

func (row matchRow) checkColumns(t replication.Table) error {
	for _, column := range t.Columns {
		if !slices.Contains(row.Columns, column) {
			return hint.Errorf("finish its migration, or correct its entry of outbox (docs/guides/migrations.md)", "table %s has no column %q", t, column)
		}
	}
	return nil
}

func (row matchRow) checkRights(t replication.Table) error {
	role := pg.QuoteIdentifier(row.Role)
	for _, column := range t.Columns {
		if !slices.Contains(row.Readable, column) {
			grant := fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT SELECT ON %s TO %[2]s;", pg.QuoteIdentifier(t.Schema), role, t)
			return hint.Errorf(grant, "walferry's role may not read table %s", t)
		}
	}
	if row.Hidden {
		return hint.Errorf("ALTER ROLE "+role+" BYPASSRLS;", "row-level security would hide rows of table %s from walferry's role", t)
	}
	return nil
}

// CheckPublication is replication.CheckPublication for tables among which are the matches of Resolve. Like the bridge,
// it accepts a match that is incomplete or dropped.
func (o Settings) CheckPublication(ctx context.Context, conn *pgx.Conn, tables []replication.Table) (*replication.Publication, error) {
	matchOf := func(t replication.Table) table.Match { return o.Matches[t.Schema+"."+t.Name] }
	tables = slices.Clone(tables)
	for i, t := range tables {
		if matchOf(t).Incomplete != nil {
			tables[i].Columns = nil
		}
	}
	for {
		p, err := replication.CheckPublication(ctx, conn, o.Database.Publication, tables)
		if err == nil {
			return p, nil
		}
		before := len(tables)
		tables = slices.DeleteFunc(tables, func(t replication.Table) bool { return matchOf(t).Dropped(ctx, conn) })
		if len(tables) == before {
			return p, err
		}
	}
}

// Order says what sorts the rows of an outbox table when a command reads them.
type Order struct {
	Column   string // "" if no column does
	Inferred bool   // order_column does not name Column, so nobody has promised that its values rise
	// ByCommit is true if commit times sort the rows. They are more exact than an inferred column, unless rows are updated.
	ByCommit bool
	// Dropped is true if order_column is config.OwnOrder, and the table seems to have lost that column.
	Dropped bool
}

// OrderOf returns the Order of an entry of Database.Outbox. Before Resolve, and for a missing table, it has only the order_column.
func (o Settings) OrderOf(t config.Outbox) Order {
	if order, resolved := o.Orders[t.Table]; resolved {
		return order
	}
	return Order{Column: t.OrderColumn}
}

// orderRow is what the catalog says about the order of a table's rows.
type orderRow struct {
	Index       int    // in Database.Outbox
	HasOwn      bool   // the table has config.OwnOrder
	HasDropped  bool   // of a dropped column, Postgres keeps only the size, which is 8 for a timestamp
	Rising      string // the first column that can be inferred, or ""
	CommitTimes bool
}

// orderRowsSQL needs no right, and locks no table. $4 is config.OwnOrder.
//
// A sequence with a cache or a larger step gives each session or program a range of its own, so its numbers have no order.
// A column counts only if the role may read it. If the role may read no column, the rows are for another role to read.
const orderRowsSQL = `/* walferry:order */ select i,
		exists (select from pg_catalog.pg_attribute where attrelid = c.oid and attname = $4) as has_own,
		exists (select from pg_catalog.pg_attribute where attrelid = c.oid and attisdropped and attlen = 8) as has_dropped,
		coalesce((select attname::text from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid
			left join pg_catalog.pg_attrdef f on (adrelid, adnum) = (attrelid, attnum) and attgenerated = ''
			where attrelid = c.oid and attnum > 0
				and (has_column_privilege(c.oid, attnum, 'SELECT') or not has_any_column_privilege(c.oid, 'SELECT'))
				and case when attname = $4 then typcategory in ('D', 'N')
					when typcategory = 'N' and attnotnull then exists (select from pg_catalog.pg_sequence
						where seqcache = 1 and seqincrement = 1 and not seqcycle and seqrelid = any(array(
							select objid from pg_catalog.pg_depend where deptype = 'i'
								and (refclassid, refobjid, refobjsubid) = ('pg_catalog.pg_class'::regclass, attrelid, attnum)
							union all select refobjid from pg_catalog.pg_depend
							where (classid, objid) = ('pg_catalog.pg_attrdef'::regclass, f.oid)
								and pg_get_expr(adbin, 0) like 'nextval(%::regclass)'))) end
			order by attname <> $4, attnum limit 1), '') as rising,
		current_setting('track_commit_timestamp')::bool as commit_times
	from unnest($1::name[], $2::name[], $3::int[]) as w(schema, name, i)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name`

// resolveOrder sets o.Orders. It leaves the configuration as it is, because its hashes are stored.
func (o *Settings) resolveOrder(ctx context.Context, conn *pgx.Conn) error {
	var schemas, names []string
	var indexes []int
	for i, t := range o.Database.Outbox {
		if t.InfersOrder() {
			schema, name, _ := strings.Cut(t.Table, ".")
			schemas = append(schemas, schema)
			names = append(names, name)
			indexes = append(indexes, i)
		}
	}
	if indexes == nil {
		return nil
	}
	rows, _ := conn.Query(ctx, orderRowsSQL, schemas, names, indexes, config.OwnOrder) // CollectRows returns the error
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[orderRow])
	if err != nil {
		return fmt.Errorf("look up the order columns: %w", err)
	}
	var timed []string
	for _, row := range found {
		if row.CommitTimes {
			timed = append(timed, o.Database.Outbox[row.Index].Table)
		}
	}
	updated, err := UpdatedTables(ctx, conn, timed...)
	if err != nil {
		return err
	}
	o.Orders = map[string]Order{} // copies of o share the former map
	for _, row := range found {
		t := o.Database.Outbox[row.Index]
		o.Orders[t.Table] = row.order(t, t.Progress.Marks() || slices.Contains(updated, t.Table))
	}
	return nil
}

// order chooses the Order of a table. An updated row has the commit time of the UPDATE.
func (row orderRow) order(t config.Outbox, isUpdated bool) Order {
	namesOwn := t.OrderColumn == config.OwnOrder
	if namesOwn && row.HasOwn {
		return Order{Column: config.OwnOrder}
	}
	order := Order{ByCommit: row.CommitTimes && !isUpdated, Dropped: namesOwn && row.HasDropped}
	if !order.ByCommit && row.Rising != "" {
		order.Column = row.Rising
		order.Inferred = true
	}
	return order
}

// AddOrderSQL adds config.OwnOrder to a table. With its own default at once, Postgres would rewrite the table. Without any, old rows would sort last.
func AddOrderSQL(t replication.Table) string {
	return fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s timestamptz DEFAULT now(), ALTER COLUMN %[2]s SET DEFAULT clock_timestamp();", t, config.OwnOrder)
}

// CheckpointKey returns the Kafka record key of the database's checkpoint.
func (o Settings) CheckpointKey() string { return o.Database.Name + "/" + o.Database.StateName() }

// FormerMessages reports whether logical messages with the old default prefix, config.FormerPrefix, still count as events. They do if an older
// version of walferry wrote the slot's checkpoint and no prefix is configured.
func (o Settings) FormerMessages(c *checkpoint.Checkpoint) bool {
	return !o.Database.PrefixGiven && c != nil && !c.ConfiguredMessages
}

// IndexKept returns how long to keep entries of the time-to-LSN index. The index must reach further back than the WAL or rows looked up with it.
func (o Settings) IndexKept() time.Duration { return o.Database.Retain.MaxAge + 24*time.Hour }

// Ignoring returns nil if ignore.topics is empty.
func (o Settings) Ignoring() *Ignoring {
	if len(o.Database.Ignore.Topics) == 0 {
		return nil
	}
	i := &Ignoring{db: &o.Database, sources: o.Routes(), tables: slices.Concat(o.Database.Outbox, o.Database.Patterns)}
	for range i.sources {
		i.decided = append(i.decided, map[string]bool{})
	}
	return i
}

// TopicNamings returns those of the configuration, without the tables that Resolve has added.
func (o Settings) TopicNamings() []config.TopicNaming {
	o.Database.Outbox = o.ConfiguredOutbox()
	return config.TopicNamings(&o.Database)
}

// Limits returns the limits of the database.
func (o Settings) Limits() Limits {
	n := max(1, o.Databases)
	moreRecords := max(int(o.Kafka.MaxBuffered)-defaultBuffered, 0) / recordBytes
	records := processRecords + moreRecords - (n-1)*recordsPerDatabase
	return Limits{
		Read:     max(replication.ReadBuffer/n, leastRead),
		Buffered: max(int(o.Kafka.MaxBuffered)/n, int(o.Kafka.MaxRecord)+kafka.BatchOverhead), // the largest allowed record must fit
		Records:  max(records/n, leastRecords),
		Chunks:   max(processChunks/n, leastChunks) + moreRecords/n,
		Batch:    max(processBatch/n, leastBatch),
	}
}

// Resolve adds the tables that match Database.Patterns now to Database.Outbox. Like the bridge, it ignores a table that is
// neither published nor written to. It also finds the Order of each table.
func (o *Settings) Resolve(ctx context.Context, conn *pgx.Conn) (*Resolved, error) {
	return o.resolve(ctx, conn, false)
}

// ResolveAll is like Resolve, but ignores no table.
func (o *Settings) ResolveAll(ctx context.Context, conn *pgx.Conn) (*Resolved, error) {
	return o.resolve(ctx, conn, true)
}

func (o *Settings) resolve(ctx context.Context, conn *pgx.Conn, all bool) (*Resolved, error) {
	if err := o.resolvePatterns(ctx, conn, all); err != nil {
		return nil, err
	}
	if err := o.resolveOrder(ctx, conn); err != nil {
		return nil, err
	}
	return &Resolved{*o}, nil
}

// ConfiguredOutbox returns Database.Outbox without the entries that Resolve has added.
func (o Settings) ConfiguredOutbox() []config.Outbox {
	return o.Database.Outbox[:len(o.Database.Outbox)-o.matched]
}

// Query returns the query for the rows of one table, by its index in Database.Outbox.
func (o Settings) Query(i int) table.Query {
	t := o.Database.Outbox[i]
	order := o.OrderOf(t)
	return table.Query{
		Table: o.Table(t), Source: i, OrderColumn: order.Column, Inferred: order.Inferred, Large: LargeRows(o), Match: o.Matches[t.Table],
	}
}
