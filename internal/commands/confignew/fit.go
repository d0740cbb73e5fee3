package confignew

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/jsonscan"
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

// Fit chooses the columns and the topic of f for the one outbox table of db, or for the first that its pattern matches. It fails if the table lacks
// something, but leaves a payload that it cannot find for the user to fill in. Its errors are *bridge.Error.
func (f *File) Fit(ctx context.Context, db database.DB) (lines []Line, err error) {
	err = setup.AsOwner(ctx, db, func(conn *pgx.Conn) error {
		if _, err := db.ResolveAll(ctx, conn); err != nil {
			return err
		}
		schema, name, _ := strings.Cut(slices.Concat(db.Database.Outbox, db.Database.Patterns)[0].Table, ".")
		t := replication.Table{Schema: schema, Name: name}
		tables, err := columnguess.Read(ctx, conn, t)
		if err != nil {
			return err
		}
		if len(tables[0].Columns) == 0 {
			return missing(ctx, conn, t)
		}
		lines, err = (&fitting{File: f, destination: db.Sink, conn: conn, table: tables[0], unused: tables[0].Columns}).run(ctx)
		return err
	})
	return lines, bridge.Explain(db.Database.Name, err)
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
