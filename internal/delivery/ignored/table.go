package ignored

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// FormerTable applies a Former to the rows of one table. A nil *FormerTable has
// no rows.
type FormerTable struct {
	of      *Former
	outbox  config.Outbox
	present route.Source
	former  []formerSource
	used    []int        // the columns that the topics are made of
	ev      decode.Event // scratch space for Has
}

// formerSource is how the table named its topics under a rule.
type formerSource struct {
	route.Source
	rule    int
	unknown bool // the topic was made of a column that is no longer configured
}

// use notes the columns that a topic is made of. ok is false if one of them is
// not configured.
func (t *FormerTable) use(naming config.TopicNaming) (source route.Source, ok bool) {
	if !maps.Equal(naming.Columns, config.TopicColumns(naming.Topic, t.outbox.Columns)) {
		return source, false
	}
	columns := slices.Clone(t.ev.Layout.Columns)
	for i := range columns {
		columns[i].Optional = true // until the template needs it
	}
	source, err := naming.Source(&columns)
	if err != nil || len(columns) > len(t.ev.Layout.Columns) {
		return source, false
	}
	for i := range columns {
		if columns.Needed(i) && !slices.Contains(t.used, i) {
			t.used = append(t.used, i)
		}
	}
	return source, true
}

// match returns the present topic of an event, and the pattern of a rule that
// may have left it out, or "".
func (t *FormerTable) match(ev *decode.Event, isOlder func(rule int) bool) (topic, pattern string) {
	if t == nil {
		return "", ""
	}
	topic, named := config.TopicOf(t.present, ev)
	if named && config.Ignores(t.of.db.Database.Ignore.Topics, t.present.Allowed, topic) {
		return topic, ""
	}
	for _, source := range t.former {
		rule := &t.of.rules[source.rule]
		if isOlder(source.rule) && source.ignored(rule.Pattern, ev) && !slices.Contains(rule.Replayed, topic) {
			return topic, rule.Pattern
		}
	}
	return topic, ""
}

func (s formerSource) ignored(pattern string, ev *decode.Event) bool {
	if s.unknown {
		return true
	}
	topic, named := config.TopicOf(s.Source, ev)
	return named && config.Ignores([]string{pattern}, s.Allowed, topic)
}

// SQL returns two result columns, which are the arguments of Has for a row. t
// must not be nil.
//
// An UPDATE, a rewrite, a wraparound or a move gives a row another transaction
// ID. So its age can also show that it is older than the end of a rule.
func (t *FormerTable) SQL() string {
	var values, older []string
	for _, i := range t.used {
		values = append(values, table.TextSQL(pg.QuoteIdentifier(t.ev.Layout.Columns[i].Name)))
	}
	for _, rule := range t.of.rules {
		xid := table.FullXID("xmin", "(select "+table.SnapshotXmax+")")
		// Nothing would reveal a wraparound, so the row may be of the first
		// epoch.
		if rule.Ended.IsZero() {
			xid = "xmin::text::bigint"
		}
		condition := "true"
		if rule.Until != 0 {
			condition = fmt.Sprintf("%s < %d", xid, rule.Until)
		}
		if !rule.Ended.IsZero() {
			condition += " or (" + database.AgeOf(t.outbox, rule.Ended).Old + ") is true"
		}
		older = append(older, condition)
	}
	return fmt.Sprintf("array[%s]::text[], array[%s]", strings.Join(values, ", "), strings.Join(older, ", "))
}

// Has reports whether a row may have been left out, and returns its present
// topic.
func (t *FormerTable) Has(values [][]byte, older []bool) (topic string, has bool) {
	if t == nil {
		return "", false
	}
	for n, i := range t.used {
		t.ev.Layout.Set(i, values[n])
	}
	topic, pattern := t.match(&t.ev, func(rule int) bool { return older[rule] })
	return topic, pattern != ""
}

func (t *FormerTable) count(ctx context.Context, conn *pgx.Conn, name replication.Table, found *Events) error {
	if err := searchpath.Exec(ctx, conn, table.Lock(name)); err != nil {
		return err
	}
	var (
		values [][]byte
		older  []bool
		n      int64
	)
	sql := "/* walferry:formerly */ select " + t.SQL() + ", count(*) from " + name.String() + " group by 1, 2"
	_, err := searchpath.ForEachRow(ctx, conn, sql, nil, []any{&values, &older, &n}, func() error {
		if topic, has := t.Has(values, older); has {
			t.of.Add(found, topic, n)
		}
		return nil
	})
	return err
}
