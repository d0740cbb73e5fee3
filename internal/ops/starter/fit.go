package starter

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/ops/setup"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
)

// Line tells the user of a choice, or of something to check.
type Line struct{ Label, Text string }

// The usual names of columns, as simplified returns them. The first that a table has wins.
const (
	idNames        = "id eventid messageid uuid"
	topicNames     = "topic topicname kafkatopic destination channel"
	aggregateNames = "aggregatetype entitytype aggregate entity streamname"
	keyNames       = "partitionkey messagekey eventkey recordkey kafkakey key aggregateid entityid streamid"
	typeNames      = "type eventtype messagetype recordtype eventname name"
	payloadNames   = "payload eventdata eventpayload messagepayload serializedevent data body message content event value"
	headerNames    = "headers messageheaders eventheaders kafkaheaders"
	traceNames     = "tracingspancontext tracecontext"
	timeNames      = "createdat createdon created creationtime createdate occurredat occurredon timestamp publicationdate senttime added"
)

// fitting is one call of Fit.
type fitting struct {
	*File
	table     replication.Table
	unused    []column
	framework framework
	sample    func(column string) []string
	values    func(column string) (values, error)
	notes     []Line
}

// Fit chooses the columns and the topic of f for the one outbox table of o, or for the first that its pattern matches. It fails if the table lacks
// something, but leaves a payload that it cannot find for the user to fill in. Its errors are *bridge.Error.
func (f *File) Fit(ctx context.Context, o wiring.Options) (lines []Line, err error) {
	err = setup.AsOwner(ctx, o, func(conn *pgx.Conn) error {
		if err := o.ResolveAll(ctx, conn); err != nil {
			return err
		}
		schema, name, _ := strings.Cut(slices.Concat(o.Database.Outbox, o.Database.Patterns)[0].Table, ".")
		t := replication.Table{Schema: schema, Name: name}
		columns, err := readColumns(ctx, conn, t)
		if err != nil {
			return err
		}
		relay, err := recovery.RelayAdvice(ctx, conn, []table.Query{{Table: decode.Table{Schema: schema, Name: name}}})
		if err != nil {
			return err
		}
		fit := &fitting{File: f, table: t, unused: columns, sample: func(column string) []string { return sample(ctx, conn, t, column) }}
		fit.values = func(column string) (values, error) { return readValues(ctx, conn, t, column) }
		lines, err = fit.run(relay)
		return err
	})
	return lines, bridge.Explain(o.Database.Name, err)
}

// run makes all choices. relay is the advice for a table that has a status.
func (f *fitting) run(relay string) ([]Line, error) {
	all := slices.Clone(f.unused)
	if f.framework = frameworkOf(all); f.framework.note != "" {
		f.say("note", "%s", f.framework.note)
	}
	topic := f.take(f.framework.topic + " " + topicNames)
	id, aggregate, key, kind, payload := f.takeID(), f.take(aggregateNames), f.take(keyNames), f.take(typeNames), f.take(payloadNames)
	headers, trace := f.takeHeaders(), f.take(traceNames)
	if payload.Name == "" {
		payload = f.takeOnly(func(c column) bool { return slices.Contains([]string{"json", "jsonb", "bytea", "oid"}, c.Kind) })
	}
	if id.Name == "" {
		id = f.takeOnly(func(c column) bool { return c.Key })
	}
	for _, c := range []column{payload, id, topic, aggregate, key, kind, headers, trace} {
		if c.Kind == "oid" {
			return nil, replication.LargeObjectError(f.table, c.Name)
		}
	}
	if id.Name == "" {
		return nil, hint.Errorf(fmt.Sprintf("ALTER TABLE %s ADD COLUMN id uuid NOT NULL DEFAULT gen_random_uuid(); -- rewrites the table. Then run this command again", f.table),
			"table %s has no id, by which consumers recognize duplicates", f.table)
	}
	if used := f.chooseTopic(topic, aggregate, kind, key); aggregate.Name != "" && !used {
		f.unused, aggregate = append(f.unused, aggregate), column{}
	}
	f.chooseKey(key)
	f.columns[decode.RoleID], f.columns[decode.RoleAggregateType], f.columns[decode.RolePayload] = id.Name, aggregate.Name, payload.Name
	f.columns[decode.Role("headers")], f.columns[decode.Role("tracecontext")] = headers.Name, trace.Name
	if f.typeColumn = kind.Name; kind.Name != "" {
		f.columns[decode.RoleType] = kind.Name
	}
	if payload.Name == "" {
		f.say("warning", "no column looks like the payload: name it in columns.payload")
	}
	if i := slices.IndexFunc(all, func(c column) bool { return c.Counted }); i >= 0 && relay != "" { // rows that a relay has updated have lost their order
		f.orderColumn = all[i].Name
	}
	if c := find(all, timeNames); slices.Contains([]string{"timestamptz", "timestamp", "date"}, c.Kind) {
		f.timeColumn = c.Name
	}
	if f.Polls {
		if err := f.chooseProgress(all, f.values); err != nil {
			return nil, err
		}
	} else if relay != "" {
		f.say("note", "%s. With --source poll, walferry marks the rows as the relay does", relay)
	}
	return f.report(), nil
}

func (f *fitting) say(label, format string, args ...any) {
	f.notes = append(f.notes, Line{label, fmt.Sprintf(format, args...)})
}

// find returns the column with the first of the names, or one without a name.
func find(columns []column, names string) column {
	for name := range strings.FieldsSeq(names) {
		if i := slices.IndexFunc(columns, func(c column) bool { return simplified(c.Name) == name }); i >= 0 {
			return columns[i]
		}
	}
	return column{}
}

// take is find among the columns that have no role yet.
func (f *fitting) take(names string) column { return f.use(find(f.unused, names)) }

// takeOnly takes the column that meets a condition, if there is exactly one.
func (f *fitting) takeOnly(meets func(column) bool) column {
	if found := slices.DeleteFunc(slices.Clone(f.unused), func(c column) bool { return !meets(c) }); len(found) == 1 {
		return f.use(found[0])
	}
	return column{}
}

func (f *fitting) use(c column) column {
	f.unused = slices.DeleteFunc(f.unused, func(other column) bool { return other == c })
	return c
}

// takeID prefers an id that does not repeat. A number that is only a part of the primary key may be counted for each aggregate.
func (f *fitting) takeID() column {
	repeats := func(c column) bool { return c.KeyPart && !c.Counted && c.Kind != "uuid" }
	if id := find(slices.DeleteFunc(slices.Clone(f.unused), repeats), idNames); id.Name != "" {
		return f.use(id)
	}
	id := f.take(idNames)
	if repeats(id) {
		f.say("warning", "column %s is only a part of the primary key: if it repeats, consumers that skip known ids drop events", id.Name)
	}
	return id
}

// takeHeaders takes the column of headers, unless it holds something else than JSON objects: the bridge would halt at such a row.
func (f *fitting) takeHeaders() column {
	c := find(f.unused, headerNames+" "+f.framework.headers)
	if c.Name == "" || c.Kind == "oid" {
		return f.use(c)
	}
	other := func(value string) bool { return json.Unmarshal([]byte(value), new(map[string]json.RawMessage)) != nil }
	if !slices.Contains([]string{"json", "jsonb", "text", "varchar"}, c.Kind) || slices.ContainsFunc(f.sample(c.Name), other) {
		f.say("warning", "column %s does not become headers, because it does not hold JSON objects", c.Name)
		return column{}
	}
	return f.use(c)
}

// chooseTopic sets the topic, unless the user has. It reports whether the topic has the aggregate type.
func (f *fitting) chooseTopic(topic, aggregate, kind, key column) (hasAggregate bool) {
	from := column{}
	switch {
	case f.Topic != "":
		if topic.Name != "" && !strings.Contains(f.Topic, "{"+topic.Name+"}") {
			f.unused = append(f.unused, topic)
		}
	case topic.Name != "":
		if f.Topic, from = "{"+topic.Name+"}", topic; !f.namesTopics("", topic) {
			f.say("warning", "walferry halts at such a row: choose another topic with --topic")
		}
	case aggregate.Name != "" && f.namesTopics("outbox.event.", aggregate):
		f.Topic, from = byAggregateType, aggregate
	case kind.Name != "" && key.Name == "" && !f.framework.oddTypes && f.namesTopics("outbox.event.", kind): // the events of a key must share a topic
		f.Topic, from = "outbox.event.{type}", kind
	default:
		name := strings.TrimPrefix(f.table.Name, f.framework.prefix)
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
func (f *fitting) namesTopics(prefix string, c column) bool {
	for _, value := range f.sample(c.Name) {
		if why := route.IllegalTopic(prefix + value); why != "" {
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
		if !strings.Contains(f.Topic, "{"+c.Name+"}") {
			names = append(names, c.Name)
		}
	}
	if names != nil {
		lines = append(lines, Line{"not published", strings.Join(names, ", ")})
	}
	return append(lines, f.notes...)
}
