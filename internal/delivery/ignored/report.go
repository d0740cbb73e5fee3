package ignored

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Events describes the events that ignore.topics may have left out, and that
// the configuration no longer ignores.
type Events struct {
	Rows     int64    `json:"rows"`                       // they stay until a replay or a settle
	Topics   []string `json:"topics,omitempty"`           // up to 20 of their topics
	Messages bool     `json:"logical_messages,omitempty"` // logical messages may have been left out too
	Error    string   `json:"error,omitempty"`            // why not all rows could be counted
	Reason   string   `json:"reason"`                     // the same as a sentence
	Hint     string   `json:"hint"`                       // what to do next
}

const (
	maxNamedTopics = 20
	countTimeout   = 5 * time.Second
)

// Report counts the rows, and says what to do about them. It returns nil if
// nothing is left to do.
func (f *Former) Report(ctx context.Context) *Events {
	if f == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	found := &Events{}
	var patterns, events []string
	for _, rule := range f.rules {
		patterns = append(patterns, quote.Text(rule.Pattern))
		found.Messages = found.Messages || rule.messages
	}
	if err := f.count(ctx, found); err != nil {
		found.Error = err.Error()
		events = append(events, "rows that cannot be counted ("+found.Error+")")
	} else if found.Rows > 0 {
		events = append(events, plural.Sprintf("%d row{|s}", found.Rows))
	}
	if found.Messages {
		events = append(events, "logical messages")
	}
	if events == nil {
		return nil
	}
	slices.Sort(patterns)
	found.Reason = fmt.Sprintf("%s of topics that are no longer ignored may have been left out while ignore.topics had %s",
		strings.Join(events, " and "), strings.Join(slices.Compact(patterns), ", "))
	found.Hint = f.Advice(found)
	return found
}

// count adds the rows of all tables to found.
func (f *Former) count(ctx context.Context, found *Events) error {
	db := f.db
	snapshot, resolved, err := db.OpenTables(ctx)
	if err != nil {
		return err
	}
	defer snapshot.Close(ctx)
	for _, q := range resolved.Queries() {
		skips, err := snapshot.Skips(ctx, q)
		if err != nil {
			return err
		}
		if skips {
			continue
		}
		outbox := db.Database.Outbox[q.Source]
		name := database.Published(q.Table)
		err = snapshot.With(func(conn *pgx.Conn) error { return f.Table(outbox.Table).count(ctx, conn, name, found) })
		if err != nil {
			return fmt.Errorf("read table %s: %w", name, err)
		}
	}
	return nil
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

// Add adds rows of a topic to found. Any writer may have chosen the topic, so
// it is named only if it is legal, and safe in a printed command.
func (f *Former) Add(found *Events, topic string, rows int64) {
	found.Rows += rows
	i, known := slices.BinarySearch(found.Topics, topic)
	canBeNamed := config.IllegalTopic(f.db.Sink, topic) == "" && !strings.ContainsAny(topic, "`*,\"")
	if !known && canBeNamed && len(found.Topics) < maxNamedTopics {
		found.Topics = slices.Insert(found.Topics, i, topic)
	}
}

// Advice says how the events are published or given up.
func (f *Former) Advice(found *Events) string {
	var steps []string
	if !f.inEffect {
		steps = append(steps, "first start or reload walferry with this configuration")
	}
	topics := ""
	for _, topic := range found.Topics {
		topics += quote.Command(" --topic %s", topic)
	}
	switch {
	case topics != "":
		steps = append(steps, "`walferry replay --from-table --in-place"+topics+"` publishes the rows")
	case found.Rows > 0 || found.Error != "":
		steps = append(steps, HowToSend)
	}
	if found.Messages {
		steps = append(steps, "logical messages can be replayed only from the WAL that retain keeps")
	}
	steps = append(steps, "if consumers have the events, or do not need them: `walferry settle --assume-delivered`")
	return strings.Join(steps, "; ")
}
