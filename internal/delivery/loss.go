package delivery

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/table"
)

// topicLoss finds the rows that can have gone to a lost topic, by the rule of docs/adr/0019. A nil *topicLoss has no
// rows.
type topicLoss struct {
	topics  map[string]bool
	routing configchange.Routing
	// tables has the tables whose names are known, by schema.table. Any row of another table is in doubt.
	tables map[string]*lossTable
	// parts has the parts in which no UPDATE was counted, by OID. Any row of another part may have changed.
	parts map[uint32]unchangedPart
	// changed has the tables in which rows may have changed since they were sent, for messages.
	changed []string
}

// lossTable says how the rows of one table can have reached a lost topic.
type lossTable struct {
	// routes has one entry for each name under which the table can give a lost topic.
	routes []*namedRoute
	// columns are those that the routes read, in the order of RowHeader.TopicValues.
	columns []string
	// checked is tableStreak.Checked.
	checked uint64
}

// explainLoss returns nil if any row may have gone to one of the lost topics, and then says why.
func explainLoss(db database.DB, streak *Streak, lost []broker.Identity) (_ *topicLoss, whyAll string) {
	if !db.Sink.IsKafka() {
		return nil, "only with Kafka can walferry tell which rows went there"
	}
	reserved := db.RouteConfig().Reserved
	for _, t := range lost {
		if slices.Contains(reserved, t.Name) { // a template may match its name, but rows get there as dead letters
			return nil, "any row may have been a dead letter in " + Title(t)
		}
	}
	recorded := configchange.RecordIn(streak.values, streak.key, streak.SystemID)
	if !routingHolds(db, streak.values, recorded) {
		return nil, "the last leader has not recorded that it chooses topics as this file does"
	}
	l := &topicLoss{topics: map[string]bool{}, routing: recorded.Routing, tables: map[string]*lossTable{}}
	for _, t := range lost {
		l.topics[t.Name] = true
	}
	for _, n := range notesIn(streak.key, streak.values) {
		isLost := func(t broker.Identity) bool { return t.Name == n.Name && t.ID == n.ID }
		if n.Routing != l.routing.Hash && slices.ContainsFunc(lost, isLost) {
			return nil, "a command that may have chosen topics differently has published to " + Title(n.Identity)
		}
	}

	unexplained := maps.Clone(l.topics)
	givesLost := func(r *namedRoute) (gives bool) {
		for topic := range l.topics {
			if decode.Match(r.pattern, topic) {
				delete(unexplained, topic)
				gives = true
			}
		}
		return gives
	}
	entries := slices.Concat(db.ConfiguredOutbox(), db.Database.Patterns)
	namings := db.TopicNamings()
	for _, ofMessages := range namings[len(entries):] {
		givesLost(newNamedRoute(ofMessages, decode.DefaultColumns(), ""))
	}
	names := db.Remember(streak.values).Memory().Names()
	byOID := map[uint32]*lossTable{}
	for oid := range names {
		byOID[oid] = &lossTable{}
		for _, name := range names[oid] {
			for _, i := range entriesOf(entries, name) {
				if r := newNamedRoute(namings[i], db.Table(entries[i]).Columns, name); givesLost(r) {
					byOID[oid].add(r)
				}
			}
		}
	}
	if len(unexplained) > 0 {
		return nil, "no entry of this file gives the name " + finding.Some(slices.Sorted(maps.Keys(unexplained)))
	}
	for name, t := range streak.Tables {
		if slices.Contains(names[t.OID], name) {
			l.tables[name] = byOID[t.OID]
			l.tables[name].checked = t.Checked
		}
	}
	return l, ""
}

// entriesOf returns the indexes of the entries that may have routed a table under a name: the first that matches, or
// else all.
func entriesOf(entries []config.Outbox, name string) (indexes []int) {
	for i := range entries {
		if decode.Match(entries[i].Table, name) {
			return []int{i}
		}
		indexes = append(indexes, i)
	}
	return indexes
}

func (t *lossTable) add(r *namedRoute) {
	t.routes = append(t.routes, r)
	for _, i := range r.used {
		if name := r.ev.Layout.Columns[i].Name; !slices.Contains(t.columns, name) {
			t.columns = append(t.columns, name)
		}
	}
}

// concerns reports whether a table can have a row for which mayHave is true.
func (l *topicLoss) concerns(table string) bool {
	if l == nil {
		return false
	}
	t := l.tables[table]
	return t == nil || len(t.routes) > 0 || l.routing.Since > 0
}

// mayHave reports whether a row can have gone to a lost topic. verified says that its period is audit.Verified.
func (l *topicLoss) mayHave(row RowHeader, verified bool) bool {
	if l == nil {
		return false
	}
	t := l.tables[row.Table]
	byOtherRelay := row.Class == table.ClassEarlier
	if t == nil || byOtherRelay {
		return true
	}
	mayBeBelow := func(limit uint64) bool { return inAnyEpoch(row.XID, func(xid uint64) bool { return xid < limit }) }
	p, neverUpdated := l.parts[row.Relation]
	sameXID := neverUpdated && !mayBeBelow(p.renumberedUntil)
	mayBeOlder := mayBeBelow(l.routing.Since) || (l.routing.Since > 0 && !sameXID)
	if mayBeOlder {
		return true
	}
	sameByCatalog := sameXID && !mayBeBelow(p.alteredUntil)
	sameByTotals := verified && !mayBeBelow(t.checked) // a command corrects the totals to the content that it finds
	knowsValues := (sameByCatalog || sameByTotals) && len(row.TopicValues) == len(t.columns)
	return slices.ContainsFunc(t.routes, func(r *namedRoute) bool {
		if !knowsValues {
			return true
		}
		topic, named := r.topic(func(column string) []byte { return row.TopicValues[slices.Index(t.columns, column)] })
		return !named || route.IllegalTopic(topic) != "" || l.topics[topic]
	})
}

func (l *topicLoss) columnsOf(table string) []string {
	if l == nil || l.tables[table] == nil {
		return nil
	}
	return l.tables[table].columns
}

// valuesOf returns RowHeader.TopicValues for the event of a row, or nil if it lacks one of the columns.
func (l *topicLoss) valuesOf(table string, ev *decode.Event) (values [][]byte) {
	for _, name := range l.columnsOf(table) {
		i := ev.Layout.Columns.Index(name)
		if i < 0 {
			return nil
		}
		values = append(values, ev.Value(i))
	}
	return values
}

// TopicValuesSQL returns an SQL expression for RowHeader.TopicValues, or "" if the rows of a table need none.
func (e *Evidence) TopicValuesSQL(name string) string {
	var values []string
	for _, column := range e.loss.columnsOf(name) {
		values = append(values, table.TextSQL(pg.QuoteIdentifier(column)))
	}
	if values == nil {
		return ""
	}
	return "array[" + strings.Join(values, ", ") + "]::text[]"
}

// namedRoute computes the topics that an entry of the configuration gives a table with one name.
type namedRoute struct {
	source  route.Source
	pattern string       // for decode.Match; it matches each of these topics
	used    []int        // the columns of ev that the topics are made of
	ev      decode.Event // scratch space
}

func newNamedRoute(naming config.TopicNaming, columns decode.Columns, name string) *namedRoute {
	columns = slices.Clone(columns)
	for i := range columns {
		columns[i].Optional = true // until the template needs it
	}
	r := &namedRoute{pattern: "*"}
	r.source, _ = naming.Source(&columns) // the configuration is valid
	for i := range columns {
		if columns.Needed(i) {
			r.used = append(r.used, i)
		}
	}
	schema, name, _ := strings.Cut(name, ".")
	r.ev.Layout = decode.NewLayout(decode.Table{Schema: schema, Name: name, Columns: columns}, &r.ev)
	if pattern, named := r.topic(func(string) []byte { return []byte("*") }); named && r.source.Rename == nil {
		r.pattern = pattern
	}
	return r
}

// topic is topicOf for a row with these values.
func (r *namedRoute) topic(value func(column string) []byte) (topic string, named bool) {
	for _, i := range r.used {
		r.ev.Layout.Set(i, value(r.ev.Layout.Columns[i].Name))
	}
	return config.TopicOf(r.source, &r.ev)
}

// unchangedPart says which rows of a part without a counted UPDATE may still differ from what was published.
type unchangedPart struct {
	// renumberedUntil is above the IDs of the rows that a rewrite, or an UPDATE that Postgres has forgotten, has written.
	renumberedUntil uint64
	// alteredUntil is above the IDs of the rows from before a column of their topic was altered.
	alteredUntil uint64
}

// alteredSQL returns the last transaction that has altered a column, or 0, for each table in $1 with its column in $2.
// A column that takes the name of another changes the values of rows without writing them. So does a renamed label of an
// enum, whose creation the dependency of its array type dates. The result is NULL if the column is missing.
func alteredSQL() string {
	return `/* walferry:altered */ select relid, case when a.attnum is not null then greatest(
			case when a.xmin = born.xmin then 0 else ` + table.FullXID("a.xmin", "x.n") + ` end,
			(select max(` + table.FullXID("e.xmin", "x.n") + `)
				from pg_catalog.pg_type t join pg_catalog.pg_enum e on enumtypid in (t.oid, t.typbasetype)
				where t.oid = a.atttypid and exists (select from pg_catalog.pg_depend d
					where classid = 'pg_catalog.pg_type'::regclass and refobjid = enumtypid and deptype = 'i' and not d.xmin = e.xmin))) end
		from unnest($1::oid[], $2::text[]) as w(relid, name)
			left join pg_catalog.pg_attribute born on born.attrelid = relid and born.attnum = -1
			left join pg_catalog.pg_attribute a on a.attrelid = relid and a.attname = name,
			` + nextSQL + ` as x(n)`
}

// inspect sets l.parts. The streak of a slot must have looked at the catalog just before.
func (l *topicLoss) inspect(ctx context.Context, conn *pgx.Conn, s *Streak) error {
	if l == nil {
		return nil
	}
	var names, columns []string
	var relations []uint32
	for name, t := range l.tables {
		if len(t.columns) > 0 || l.routing.Since > 0 {
			names = append(names, name)
		}
		for _, column := range t.columns {
			relations = append(relations, s.Tables[name].OID)
			columns = append(columns, column)
		}
	}
	rows, _ := conn.Query(ctx, partsSQL(), names, s.publication) // CollectRows returns the error
	now, err := pgx.CollectRows(rows, pgx.RowToStructByName[catalogRow])
	if err != nil {
		return fmt.Errorf("look up changes of the outbox tables: %w", err)
	}
	var relation uint32
	var by *uint64
	altered := map[uint32]uint64{}
	lacksColumn := map[uint32]bool{}
	rows, _ = conn.Query(ctx, alteredSQL(), relations, columns) // ForEachRow returns the error
	_, err = pgx.ForEachRow(rows, []any{&relation, &by}, func() error {
		if by == nil {
			lacksColumn[relation] = true
		} else {
			altered[relation] = max(altered[relation], *by)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("look up changes of the columns that topics are made of: %w", err)
	}
	for _, name := range names {
		if lacksColumn[s.Tables[name].OID] {
			delete(l.tables, name)
		}
	}
	l.setParts(s, now, altered)
	return nil
}

// setParts compares the catalog with what is recorded. altered has the results of alteredSQL, by the table's OID.
func (l *topicLoss) setParts(s *Streak, now []catalogRow, altered map[uint32]uint64) {
	l.parts = map[uint32]unchangedPart{}
	changed := map[string]bool{}
	for i := range now {
		row := &now[i]
		followed, isFollowed := s.parts[row.OID] // polling follows none
		updated := row.Updated || followed.Updated || s.marked[row.Table]
		untouched := row.Original && row.Counting == l.routing.Counting
		hasHistory := untouched || isFollowed
		if updated || !hasHistory {
			changed[row.Table] = true
			continue
		}
		var p unchangedPart
		if !untouched {
			p.renumberedUntil = followed.Rewritten.Until
		}
		if by := altered[row.Root]; by != 0 {
			p.alteredUntil = s.extendChange(change{}, by, row.Next).Until
		}
		if p != (unchangedPart{}) {
			changed[row.Table] = true
		}
		l.parts[row.OID] = p
	}
	l.changed = slices.Sorted(maps.Keys(changed))
}

// partsRelyingOnCounts returns the parts, by OID, whose rows keep their proof only because no update was counted.
func (l *topicLoss) partsRelyingOnCounts() map[uint32]uint64 {
	if l == nil {
		return nil
	}
	parts := map[uint32]uint64{}
	for oid, p := range l.parts {
		parts[oid] = p.renumberedUntil
	}
	return parts
}
