package confignew

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/jsonscan"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/replication"
)

// Line tells the user of a choice, or of something to check.
type Line struct{ Label, Text string }

// The usual names of columns, as columnguess.Simplified returns them. The first that a table has wins.
const (
	idNames        = "id eventid messageid uuid"
	topicNames     = "topic topicname kafkatopic destination channel"
	aggregateNames = "aggregatetype entitytype aggregate entity streamname"
	keyNames       = "messagekey recordkey kafkakey key partitionkey eventkey aggregateid entityid streamid"
	typeNames      = "type eventtype messagetype recordtype eventname name"
	payloadNames   = "payload eventdata eventpayload messagepayload serializedevent data body message content event value"
	headerNames    = "headers messageheaders eventheaders kafkaheaders"
	traceNames     = "tracingspancontext tracecontext"
)

type column = columnguess.Column

// fitting is one call of Fit.
type fitting struct {
	*File
	destination config.Sink
	conn        *pgx.Conn
	table       *columnguess.Table
	unused      columnguess.Columns
	framework   framework
	notes       []Line
}

// run makes all choices.
func (f *fitting) run(ctx context.Context) ([]Line, error) {
	all := f.table.Columns
	if err := f.chooseRoles(ctx); err != nil {
		return nil, err
	}
	f.fitted = true
	f.external = true
	if c := all.Named(columnguess.CreationNames).First(); c.IsTime() || c.Kind == "date" {
		f.timeColumn = c.Name
	}
	choose := f.prepareBackfill
	if f.Polls {
		choose = f.chooseProgress
	}
	if err := commands.Steps(ctx, choose, f.review, f.chooseAudit, f.reviewServer); err != nil {
		return nil, err
	}
	hasRelay := all.StatusColumn().Name != "" || f.Progress.Marks()
	hasKafkaKey := f.sink == "" && f.columns[decode.RoleAggregateID] != ""
	if hasRelay && hasKafkaKey {
		f.say("note", "if walferry replaces a relay, set kafka.partitioner to match its client, or keys may move to other partitions (docs/guides/kafka.md)")
	}
	return f.report(), nil
}

// chooseRoles chooses the columns that a record is made of.
func (f *fitting) chooseRoles(ctx context.Context) error {
	f.framework = frameworkOf(f.table.Columns)
	if err := f.reviewFramework(); err != nil {
		return err
	}
	topicGiven, topicNames := f.Topic != "", f.framework.topic+" "+topicNames
	topic := f.take(topicNames)
	id, aggregate, key, kind, payload := f.takeID(), f.take(aggregateNames), f.take(keyNames), f.take(typeNames), f.take(payloadNames)
	headers, trace := f.takeHeaders(ctx), f.take(traceNames)
	if payload.Name == "" {
		payload = f.takeOnly(func(c column) bool { return slices.Contains([]string{"json", "jsonb", "bytea", "oid"}, c.Kind) })
	}
	if id.Name == "" {
		id = f.takeOnly(func(c column) bool { return c.Key })
	}
	for _, c := range []column{payload, id, topic, aggregate, key, kind, headers, trace} {
		if c.Kind == "oid" {
			return replication.LargeObjectError(f.table.Name, c.Name)
		}
	}
	if id.Name == "" {
		const next = "ALTER TABLE %s ADD COLUMN id uuid NOT NULL DEFAULT gen_random_uuid(); -- rewrites the table. Then run this command again"
		return hint.Errorf(fmt.Sprintf(next, f.table.Name), "table %s has no id, by which consumers recognize duplicates", f.table.Name)
	}
	if !topicGiven {
		f.warnOfRivals(topic, topicNames, "topic", "topic")
	}
	f.warnOfRivals(id, idNames, "id", "columns.id")
	f.warnOfRivals(aggregate, aggregateNames, "aggregate type", "columns.aggregatetype")
	f.warnOfRivals(key, keyNames, "key", "columns.aggregateid")
	f.warnOfRivals(kind, typeNames, "type", "columns.type and headers.eventType")
	f.warnOfRivals(payload, payloadNames, "payload", "columns.payload")
	f.warnOfRivals(headers, headerNames, "headers", "columns.headers")
	if used := f.chooseTopic(ctx, topic, aggregate, kind, key); aggregate.Name != "" && !used {
		f.unused, aggregate = append(f.unused, aggregate), column{}
	}
	f.chooseKey(key)
	f.choosePartition(ctx)
	f.columns[decode.RoleID], f.columns[decode.RoleAggregateType], f.columns[decode.RolePayload] = id.Name, aggregate.Name, payload.Name
	f.columns[decode.Role("headers")], f.columns[decode.Role("tracecontext")] = headers.Name, trace.Name
	f.typeColumn = kind.Name
	if kind.Name != "" {
		f.columns[decode.RoleType] = kind.Name
	}
	if payload.Name == "" {
		f.say("warning", "no column looks like the payload: name it in columns.payload")
	}
	return nil
}

// warnOfRivals names the columns without a role that could have the role of chosen. option is where the user can change the choice.
func (f *fitting) warnOfRivals(chosen column, names, role, option string) {
	if rivals := f.unused.Named(names); chosen.Name != "" && len(rivals) > 0 {
		f.say("warning", "column %s is the %s, but %s could be too: if the choice is wrong, change %s in the file", chosen.SQL, role, rivals, option)
	}
}

// prepareBackfill chooses the order column for the WAL, and says which older rows to publish if a relay has sent some.
func (f *fitting) prepareBackfill(ctx context.Context) error {
	advice, err := f.table.BackfillAdvice(ctx)
	if err != nil {
		return err
	}
	if advice.Text != "" && !f.framework.workQueue {
		f.say("note", "%s. With --source poll, walferry marks the rows as the relay does", advice.Text)
	}
	for _, item := range f.table.ReviewTombstones(ctx, f.usage().Tombstones, advice.NotSent) {
		f.say(item.Label(), "%s", item.Sentence())
	}
	if err := f.chooseWALOrder(ctx); err != nil || f.orderColumn == "" {
		return err
	}
	warning, err := f.table.OrderWarning(ctx, f.columns[decode.RoleAggregateID], f.orderColumn, advice.NotSent)
	if warning != "" {
		f.say("warning", "%s", warning)
	}
	return err
}

// usage returns what the file does with the table.
func (f *fitting) usage() columnguess.Use {
	u := columnguess.Use{Order: f.orderColumn, Progress: f.progress(), Kafka: f.sink == ""}
	u.Tombstones.Payload = f.columns[decode.RolePayload]
	for _, c := range f.table.Columns {
		if !slices.Contains(f.unused, c) || f.inTopic(c) || c.Name == f.orderColumn || c.Name == f.timeColumn {
			u.Read = append(u.Read, c.Name)
		}
	}
	return u
}

func (f *fitting) inTopic(c column) bool { return strings.Contains(f.Topic, "{"+c.Name+"}") }

// review adds what `walferry init` would say of the file.
func (f *fitting) review(ctx context.Context) error {
	found, err := f.table.Review(ctx, f.usage())
	for _, item := range found {
		if item.Err != nil {
			return item.Err
		}
		f.say(item.Label(), "%s", item.Sentence())
	}
	return err
}

func (f *fitting) say(label, format string, args ...any) {
	f.notes = append(f.notes, Line{label, fmt.Sprintf(format, args...)})
}

// take takes the column with the first of the names among those that have no role yet.
func (f *fitting) take(names string) column { return f.use(f.unused.Named(names).First()) }

// takeOnly takes the column that meets a condition, if there is exactly one.
func (f *fitting) takeOnly(meets func(column) bool) column {
	if found := f.unused.Where(meets); len(found) == 1 {
		return f.use(found[0])
	}
	return column{}
}

func (f *fitting) use(c column) column {
	f.unused = f.unused.Where(func(other column) bool { return other != c })
	return c
}

// takeID prefers an id that does not repeat. A number that is only a part of the primary key may be counted for each aggregate.
func (f *fitting) takeID() column {
	repeats := func(c column) bool { return c.KeyPart && !c.Counted && c.Kind != "uuid" }
	if id := slices.DeleteFunc(f.unused.Named(f.framework.id+" "+idNames), repeats).First(); id.Name != "" {
		return f.use(id)
	}
	id := f.take(idNames)
	if repeats(id) {
		f.say("warning", "column %s is only a part of the primary key: if it repeats, consumers that skip known ids drop events", id.Name)
	}
	return id
}

// takeHeaders takes the column of headers, unless it holds something else than JSON objects: the bridge would halt at such a row.
func (f *fitting) takeHeaders(ctx context.Context) column {
	c := f.unused.Named(headerNames + " " + f.framework.headers).First()
	if c.Name == "" || c.Kind == "oid" {
		return f.use(c)
	}
	if !slices.Contains([]string{"json", "jsonb", "text", "varchar"}, c.Kind) || !areHeaders(f.table.Sample(ctx, c)) {
		f.say("warning", "column %s does not become headers, because it does not hold JSON objects", c.Name)
		return column{}
	}
	return f.use(c)
}

// areHeaders reports whether each value is a JSON object, or empty. Empty values alone do not show what the others will be.
func areHeaders(values []string) bool {
	objects := 0
	for _, value := range values {
		if jsonscan.IsEmptyMap([]byte(value)) {
			continue
		}
		if json.Unmarshal([]byte(value), new(map[string]json.RawMessage)) != nil {
			return false
		}
		objects++
	}
	return objects > 0 || len(values) == 0
}

// chooseTopic sets the topic, unless the user has. It reports whether the topic has the aggregate type.
func (f *fitting) chooseTopic(ctx context.Context, topic, aggregate, kind, key column) (hasAggregate bool) {
	from := column{}
	switch {
	case f.Topic != "":
		if topic.Name != "" && !f.inTopic(topic) {
			f.unused = append(f.unused, topic)
		}
	case topic.Name != "":
		f.Topic, from = "{"+topic.Name+"}", topic
		if !f.namesTopics(ctx, "", topic) {
			f.say("warning", "walferry halts at such a row: choose another topic with --topic")
		}
	case aggregate.Name != "" && f.namesTopics(ctx, "outbox.event.", aggregate):
		f.Topic, from = byAggregateType, aggregate
	case kind.Name != "" && key.Name == "" && !f.framework.oddTypes && f.namesTopics(ctx, "outbox.event.", kind): // the events of a key must share a topic
		f.Topic, from = "outbox.event.{type}", kind
	default:
		name := strings.TrimPrefix(f.table.Name.Name, f.framework.prefix)
		f.Topic = strings.TrimLeft(regexp.MustCompile(`[^\w.-]+`).ReplaceAllString(name, "_"), "_.")
		if f.Topic == "" {
			f.Topic = "outbox"
		}
		f.say("note", "all events go to one topic, named after the table; --topic chooses another")
	}
	if from.Nullable {
		f.say("note", "column %s may be NULL, and walferry halts at a row without a topic", from.Name)
	}
	return strings.Contains(f.Topic, "{aggregatetype}")
}

// namesTopics reports whether the values of a column can follow prefix in the name of a topic, as far as rows can be read.
func (f *fitting) namesTopics(ctx context.Context, prefix string, c column) bool {
	for _, value := range f.table.Sample(ctx, c) {
		if why := config.IllegalTopic(f.destination, prefix+value); why != "" {
			f.say("note", "a value of column %s makes no name of a topic: %s", c.Name, why)
			return false
		}
	}
	return true
}

func (f *fitting) chooseKey(key column) {
	switch f.columns[decode.RoleAggregateID], f.nullKeys = key.Name, key.Nullable; {
	case key.Name == "":
		f.say("warning", "no column looks like a key. Records without a key have no order: if events need one, name a column in columns.aggregateid")
	case key.Nullable:
		f.say("note", "column %s may be NULL, so allow_null_key is set: such rows become records without a key, which have no order", key.Name)
	}
	f.byteaKey = key.Kind == "bytea"
}

// choosePartition takes the column that names a partition, unless the bridge would halt at one of its rows.
func (f *fitting) choosePartition(ctx context.Context) {
	c := f.unused.Named(columnguess.PartitionNames).Where(column.IsInteger).First()
	if c.Name == "" || f.sink != "" || f.inTopic(c) {
		return
	}
	if slices.ContainsFunc(f.table.Sample(ctx, c), func(value string) bool { return strings.HasPrefix(value, "-") }) {
		f.say("note", "column %s has negative numbers, at which walferry would halt. For any partition, write NULL", c.SQL)
		return
	}
	f.columns[decode.Role("partition")] = f.use(c).Name
	f.say("note", "each topic needs all the partitions that column %s names. Where it is NULL, the key chooses", c.SQL)
}

// report lists the choices, and then the notes.
func (f *fitting) report() (lines []Line) {
	for role, name := range f.columns {
		if role == decode.RoleType {
			name = f.typeColumn
		}
		if name == "" && role < decode.StandardRoles {
			name = "none"
		}
		if name != "" {
			lines = append(lines, Line{decode.Roles[role].Name, name})
		}
	}
	lines = append(lines, Line{"topic", f.Topic})
	var names []string
	for _, c := range f.unused {
		if !f.inTopic(c) {
			names = append(names, c.Name)
		}
	}
	if names != nil {
		lines = append(lines, Line{"not published", strings.Join(names, ", ")})
	}
	return append(lines, f.notes...)
}

// chooseAudit turns the audit off if the table does not allow one. Otherwise an alert would fire until the table is changed.
func (f *fitting) chooseAudit(ctx context.Context) error {
	if f.Progress.By == config.ByDelete || f.stateless() {
		return nil
	}
	id := f.table.Columns.Get(f.columns[decode.RoleID])
	t := decode.Table{Schema: f.table.Name.Schema, Name: f.table.Name.Name, Columns: decode.Columns{{Name: id.Name}}}
	if f.timeColumn != "" {
		t.Columns = append(t.Columns, decode.Column{Name: f.timeColumn})
	}
	obstacle, err := audit.NewTable(t, f.timeColumn, nil, 0).Unfit(ctx, f.conn)
	if err != nil {
		return err
	}
	if obstacle == nil && f.timeColumn == "" && f.lacksUUIDv7(ctx, id) {
		obstacle = &audit.Obstacle{Reason: fmt.Sprintf("column %q has no UUIDv7, which would tell the age of a row", id.Name), Hint: audit.SetTimeColumn}
	}
	if obstacle != nil {
		f.noAudit = obstacle.Reason
		f.say("note", "the audit is off, because %s. Correct that before you set audit: true (hint: %s)", obstacle.Reason, obstacle.Hint)
	}
	return nil
}

// lacksUUIDv7 reports whether the rows, or else the column's default, show that the ids are of another kind.
func (f *fitting) lacksUUIDv7(ctx context.Context, id column) bool {
	if ids := f.table.Sample(ctx, id); len(ids) > 0 {
		return !slices.ContainsFunc(ids, audit.IsUUIDv7)
	}
	return id.Default == "gen_random_uuid()" || id.Default == "uuid_generate_v4()"
}

// leastWALLimit is the lowest max_slot_wal_keep_size beside which a new file has retain. The slot needs more than its 1 GiB between two advances.
const leastWALLimit = 2 << 30

// reviewServer leaves retain out if the server could not keep its slot, and warns if it cannot have any.
func (f *fitting) reviewServer(ctx context.Context) error {
	if f.Polls {
		return nil
	}
	if err := replication.CheckCitus(ctx, f.conn, f.table.Name); err != nil {
		return err
	}
	var (
		decodes   bool
		freeSlots int
		walLimit  int64 // negative if there is none
	)
	err := f.conn.QueryRow(ctx, `/* walferry:room */ select
			current_setting('wal_level') = 'logical' or current_setting('wal_level') = 'replica' and current_setting('server_version_num')::int >= 190000,
			current_setting('max_replication_slots')::int - (select count(*) from pg_catalog.pg_replication_slots where database is distinct from current_database()
				or slot_name not in ($1, $1 || '`+retentionSuffix+`')),
			pg_size_bytes(current_setting('max_slot_wal_keep_size'))`, f.slot).Scan(&decodes, &freeSlots, &walLimit)
	if err != nil {
		return fmt.Errorf("read the settings of the server: %w", err)
	}
	if !decodes && !f.framework.workQueue { // that must not be polled, and has a warning of its own
		f.say("warning", "wal_level is not logical, so `walferry init` will fail: set it and restart Postgres, or use --source poll")
	}
	switch {
	case f.stateless():
	case freeSlots < 2:
		f.noRetention = true
		f.say("note", "no WAL is kept for replays, because max_replication_slots leaves no room for a second slot")
	case 0 <= walLimit && walLimit < leastWALLimit:
		f.noRetention = true
		f.say("note", "no WAL is kept for replays, because max_slot_wal_keep_size is only %s. To keep some, set retain.max_bytes to half of that",
			humanize.IBytes(uint64(walLimit)))
	}
	return nil
}

// keepsOrder takes the order_column of the deployment that the file continues, so that the file is no edit.
// It reports false if there is none, or if the table lacks its column.
func (f *fitting) keepsOrder() (kept bool) {
	if f.continued == nil || f.continued.recorded == nil {
		return false
	}
	var names []string
	for _, c := range f.table.Columns {
		names = append(names, c.Name)
	}
	f.orderColumn, kept = config.OrderColumnIn(f.continued.recorded.Keys, names)
	return kept
}

// hasKey reports whether the records have a key. Others have no order.
func (f *fitting) hasKey() bool { return f.columns[decode.RoleAggregateID] != "" }

// chooseWALOrder names the column by which a backfill or a repair sorts rows. It takes the creation time only if rows are updated, because
// their transactions are otherwise more exact.
func (f *fitting) chooseWALOrder(ctx context.Context) error {
	f.orderColumn = f.table.Columns.InsertOrder().Name
	if f.orderColumn != "" {
		return nil
	}
	if updated, err := f.table.IsUpdated(ctx); !updated {
		return err
	}
	f.orderColumn = f.table.Columns.CreationTime().Name
	switch {
	case !f.hasKey():
	case f.orderColumn == "":
		f.say("warning", "%s", f.table.NoOrderWarning())
	default:
		f.say("note", "a backfill or a repair sorts rows by %s. now() is the start of the transaction, so one that began earlier sorts first "+
			"even if it commits later. If the table has a version that rises with each event of a key, name that in order_column", f.describeOrder())
	}
	return nil
}

// describeOrder names an order column that no sequence fills, and its risk.
func (f *fitting) describeOrder() string {
	name := cmp.Or(f.orderColumn, f.columns[decode.RoleID])
	return "column " + name + ", which no sequence fills: events of a key keep their order only if its values rise"
}

// now matches the functions that return the start of the transaction, as Postgres prints them.
const now = `(now\(\)|transaction_timestamp\(\)|(CURRENT_TIMESTAMP|LOCALTIMESTAMP)(\(\d\))?|CURRENT_DATE)`

var (
	transactionStart = regexp.MustCompile(`\b` + now)
	// wholeTime matches a default that is one of those or the clock, in any time zone, and not rounded.
	wholeTime = regexp.MustCompile(`^\(*(timezone\('[^']*'::text, )?(` + now + `|clock_timestamp\(\))( AT TIME ZONE '[^']*'::text)?\)*$`)
)

func hasMicroseconds(c column) bool {
	return c.IsTime() && !c.Rounded && wholeTime.MatchString(c.Default)
}

// choosePollOrder names the column by which the rows of a poll are sorted, unless that is the id.
// For a new deployment, it fails if that order is known to be wrong.
func (f *fitting) choosePollOrder(ctx context.Context) error {
	if f.keepsOrder() {
		return nil
	}
	isChecked := f.hasKey() && f.continued == nil
	all := f.table.Columns
	f.orderColumn = all.Where(func(c column) bool { return c.Counted }).First().Name
	if f.orderColumn != "" && isChecked {
		return f.table.CheckCache(ctx, f.orderColumn)
	}
	if f.Progress.Marks() {
		f.orderColumn = cmp.Or(f.orderColumn, all.Get(config.OwnOrder).Name)
	}
	if f.orderColumn != "" {
		return nil
	}
	c := cmp.Or(all.Where(func(c column) bool { return c.Key && c.IsInteger() }).First(), all.Get(f.timeColumn), all.CreationTime())
	f.orderColumn = c.Name
	if !f.hasKey() {
		return nil
	}
	id := all.Get(f.columns[decode.RoleID])
	ids := poll.IDs{Default: id.Default, Sample: f.table.Sample(ctx, id)}
	isStart := transactionStart.MatchString(c.Default)
	isCoarse := c.Name == "" || c.Kind == "date"
	hasOnlyRandomIDs := isCoarse && ids.Random()
	isKnownWrong := isStart || hasOnlyRandomIDs
	switch {
	case hasMicroseconds(c) && !isStart:
		return nil
	case ids.Rise() && (isCoarse || isStart):
		f.orderColumn = ""
		return nil
	case ids.TimeOrdered() && isCoarse:
		f.orderColumn = ""
	case ids.TimeOrdered(): // they may be random within a millisecond, so a time keeps the events of a transaction in better order
	case isChecked && isKnownWrong:
		return f.wrongOrder(c)
	}
	f.say("warning", "rows are published in the order of %s", f.describeOrder())
	return nil
}

// wrongOrder refuses a table whose only time is c. That may have no name.
func (f *fitting) wrongOrder(c column) error {
	const rest = " then run this command again. If a column such as a version rises with each event of a key, " +
		"you can instead write the file by hand, and name that in order_column"
	table := f.table.Name
	cure := database.AddOrderSQL(table)
	if !transactionStart.MatchString(c.Default) {
		return hint.Errorf(cure+rest, "table %s has random ids and no column with an order, so polling would shuffle the events of a key", table)
	}
	if hasMicroseconds(c) {
		cure = fmt.Sprintf("ALTER TABLE %s ALTER COLUMN %s SET DEFAULT %s;", table, c.SQL, transactionStart.ReplaceAllString(c.Default, "clock_timestamp()"))
	}
	return hint.Errorf(cure+rest, "column %s of table %s has the default %s, which is the start of the transaction, "+
		"so polling could publish an event before an earlier one of its key", c.SQL, table, c.Default)
}

// Null stands for NULL among the pending values of a status.
const Null = "NULL"

// wayOf returns the progress that suits the type of a column.
func wayOf(c column) string {
	ways := map[string]string{"bool": config.ByBoolean, "timestamptz": config.ByTimestamp, "timestamp": config.ByTimestamp, "xid8": config.BySnapshot}
	return cmp.Or(ways[c.Kind], config.ByStatus)
}

// chooseProgress completes what the user has said of how polling tells delivered rows from the others.
func (f *fitting) chooseProgress(ctx context.Context) error {
	p := &f.Progress
	c, err := f.progressColumn()
	if err != nil {
		return err
	}
	p.By, p.Column = cmp.Or(p.By, wayOf(c)), f.use(c).Name
	if when := f.unused.Marks().Where(column.IsTime).First(); (p.By == config.ByStatus || p.By == config.ByBoolean) && when.Name != "" {
		p.SentAt = f.use(when).Name
		f.say("progress", "column %s gets the time of the delivery", when.Name)
	}
	switch {
	case p.By == config.BySnapshot:
		f.say("progress", "by the transaction in column %s: rows are not written to", c.Name)
	case p.By == config.ByBoolean:
		f.say("progress", "rows whose %s is false or NULL are published, and then it is set. Other rows are left alone", c.Name)
	case p.By == config.ByTimestamp:
		f.say("progress", "rows whose %s is NULL are published, and then it gets the time. Other rows are left alone", c.Name)
	case c.Name == "":
		f.say("progress", "every row is published, and then deleted")
	default:
		if err := f.chooseValues(ctx, c); err != nil {
			return err
		}
	}
	for _, other := range f.unused.MarkLike() {
		if other.StartsSent() {
			f.say("note", "column %s does not say which rows are sent, because it has the default %s", other.SQL, other.Default)
		} else {
			f.say("warning", "column %s could say which rows are sent, and is not used: if it does, choose it with --progress-column", other.SQL)
		}
	}
	if err := f.choosePollOrder(ctx); err != nil {
		return err
	}
	f.chooseCondition(ctx)
	return nil
}

// progressColumn returns the column of the progress. Only rows that are deleted can do without one.
func (f *fitting) progressColumn() (column, error) {
	p := f.Progress
	if p.Column != "" {
		c := f.table.Columns.Get(p.Column)
		if c.Name == "" {
			return c, hint.Errorf("correct --progress-column", "table %s has no column %q", f.table.Name, p.Column)
		}
		return c, nil
	}
	stamps := f.unused.Named("xid").Where(func(c column) bool { return c.Kind == "xid8" })
	c := slices.Concat(f.unused.Marks(), stamps).Where(func(c column) bool {
		return p.By == "" || p.By == wayOf(c) || p.By == config.ByDelete && wayOf(c) == config.ByStatus
	}).First()
	if c.Name != "" || p.By == config.ByDelete {
		return c, nil
	}
	reason := fmt.Sprintf("no column of table %s seems to say which rows are sent", f.table.Name)
	if other := f.unused.MarkLike().Where(column.StartsSent).First(); other.Name != "" {
		reason += fmt.Sprintf(": %s has the default %s, so new rows would look sent", other.SQL, other.Default)
	}
	return c, hint.Errorf(fmt.Sprintf("name it with --progress-column. If sent rows are deleted: --progress delete. "+
		"Or add one, and then all rows are published: ALTER TABLE %s ADD COLUMN sent_at timestamptz", f.table.Name), "%s", reason)
}

// chooseCondition holds rows back by the columns whose names leave no doubt. review names the others.
func (f *fitting) chooseCondition(ctx context.Context) {
	if !f.Progress.Marks() {
		return
	}
	var conditions []string
	u := f.usage()
	for _, h := range f.unused.Holds() {
		if !h.Sure || h.Condition() == "" {
			continue
		}
		conditions = append(conditions, h.Condition())
		text := fmt.Sprintf("column %s seems to say %s, so progress.where publishes only rows with %s", f.use(h.Column).SQL, h.Meaning(), h.Condition())
		if n := f.table.Count(ctx, f.table.Unsent(u), h.Held()); n != nil {
			text += "; " + h.Extent(u.Rows(n[0]))
		}
		if h.Reason == columnguess.NotDue && h.Kind != "timestamptz" {
			text += ". It has no time zone, and is read in that of the database"
		}
		f.say("warning", "%s. Later events of a key pass a row that is held back. If the relay did not do this, remove the condition", text)
	}
	f.Progress.Where = strings.Join(conditions, " AND ")
}

// chooseValues sets the values of a status, and says where each is from.
func (f *fitting) chooseValues(ctx context.Context, c column) error {
	v, err := f.table.Values(ctx, c)
	if err != nil {
		return err
	}
	if err := f.choosePending(c, v); err != nil {
		return err
	}
	p := &f.Progress
	if p.By == config.ByDelete {
		f.say("progress", "these rows are deleted then. Other rows are left alone")
	} else if err := f.chooseSent(c, v); err != nil {
		return err
	}
	if others := slices.DeleteFunc(f.notPending(v), func(value string) bool { return value == cmp.Or(p.Sent, v.Sent()) }); len(others) > 0 {
		f.say("warning", "rows whose %s is %s are never published: if they are not sent yet, add the value to --pending", c.Name, columnguess.List(others))
	}
	if !v.Rows.Complete() {
		f.say("warning", "not all rows could be counted, so some may have another %s, and are then never published. "+
			"To see all values: SELECT %s, count(*) FROM %s GROUP BY 1;", c.Name, c.SQL, f.table.Name)
	}
	if rows := v.Rows.String(); rows != "" {
		f.say("note", "%s is %s", c.Name, rows)
	}
	return nil
}

func (f *fitting) notPending(v columnguess.Values) []string {
	return slices.DeleteFunc(slices.Clone(v.Known), func(value string) bool { return slices.Contains(f.Progress.Pending, value) })
}

// withValues adds the known values of a status to a hint.
func withValues(next string, v columnguess.Values) string {
	if len(v.Known) == 0 {
		return next
	}
	return next + ". It has " + columnguess.List(v.Known)
}

func (f *fitting) choosePending(c column, v columnguess.Values) error {
	p, label, why := &f.Progress, "pending", "as --pending says"
	switch {
	case len(p.Pending) > 0:
	case v.Default != "" && !c.StartsSent():
		p.Pending, why = []string{v.Default}, "because that is the column's default; --pending chooses others"
	case v.Default == "" && v.Pending() != "":
		p.Pending, label = []string{v.Pending()}, "warning"
		why = "which is a guess by its name: the column has no default. If services insert another value, their rows are never published: name it with --pending"
	default:
		return hint.Errorf(withValues("say which with --pending, as in --pending 0 --sent 1; "+Null+" stands for no value", v),
			"column %s of table %s has no default for new rows that are not sent, so it is not known which of its values means that", c.Name, f.table.Name)
	}
	f.say(label, "rows whose %s is %s are published, %s", c.Name, columnguess.List(p.Pending), why)
	return nil
}

// chooseSent makes up a value only if the table has none that could mean the same.
func (f *fitting) chooseSent(c column, v columnguess.Values) error {
	p, label, why := &f.Progress, "sent", "as --sent says"
	switch first := p.Pending[0]; {
	case p.Sent != "":
	case v.Sent() != "":
		p.Sent, why = v.Sent(), "which is a guess by its name; --sent chooses another"
	case c.IsInteger() && slices.Equal(p.Pending, []string{"0"}):
		p.Sent, label, why = "1", "warning", "which is a guess: if that means something else to your programs, choose another value with --sent"
	case c.IsInteger(), c.Kind == "enum", len(f.notPending(v)) > 0, first != Null && !columnguess.SaysPending(first):
		return hint.Errorf(withValues("say which with --sent", v),
			"it is not known which value of column %s of table %s means that a row is sent", c.Name, f.table.Name)
	default:
		p.Sent, label, why = "sent", "warning", "which is a guess: if your programs or a constraint expect another value, choose it with --sent"
		if first == strings.ToUpper(first) && first != Null {
			p.Sent = "SENT"
		}
	}
	f.say(label, "then %s becomes %q, %s. Rows that have that value already are left alone", c.Name, p.Sent, why)
	return nil
}

// reviewFramework says what to expect of a framework's table. It refuses to poll a work queue.
func (f *fitting) reviewFramework() error {
	switch known := f.framework; {
	case known.workQueue && f.Polls:
		return hint.Errorf(known.advice, "polling table %s would make unfinished work count as done: %s", f.table.Name, known.note)
	case known.workQueue:
		f.say("warning", "%s. Pruning it would delete unfinished work (hint: %s)", known.note, known.advice)
	case known.note != "":
		f.say("note", "%s (hint: %s)", known.note, known.advice)
	}
	return nil
}
