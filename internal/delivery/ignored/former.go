package ignored

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Former finds the rows that a stored rule may have left out, and that the
// configuration no longer ignores. Such a row may as well have been sent before
// the rule was added. A nil *Former has no rows. It is not safe for concurrent
// use.
type Former struct {
	db database.DB
	// rules are the stored rules that the configuration lifts. There is at
	// least one.
	rules []formerRule
	// inEffect is true if a session has run with the present configuration, and
	// so has ended these rules. Until then the bridge may still ignore events,
	// so no rule may be removed.
	inEffect bool
	// tables caches the results of Table, by schema.table.
	tables map[string]*FormerTable
}

type formerRule struct {
	storedRule
	// storedAt is the rule's key in the store.
	storedAt string
	// value is the rule as it was read. It shows whether another process has
	// changed the rule since.
	value []byte
	// messages is true if the rule may have left out logical messages, which
	// have no rows.
	messages bool
}

// FormerIn returns nil unless values has a rule that the configuration lifts.
func FormerIn(db database.DB, values state.Values) *Former {
	f := &Former{
		db:       db,
		inEffect: len(unstoredRules(db.Settings, values)) == 0,
		tables:   map[string]*FormerTable{},
	}
	stored := storedRules(db.Settings, values)
	for _, key := range slices.Sorted(maps.Keys(stored)) {
		rule := stored[key]
		lifted := rule.lifted(db.Settings)
		if len(lifted) == 0 {
			continue
		}
		messages := slices.ContainsFunc(lifted, func(n config.TopicNaming) bool { return n.Messages })
		f.rules = append(f.rules, formerRule{storedRule: rule, storedAt: key, value: values[key], messages: messages})
		f.inEffect = f.inEffect && rule.Until != 0 && values[key] != nil
	}
	if f.rules == nil {
		return nil
	}
	return f
}

// ReadFormer is FormerIn for a caller that has not read the store.
func ReadFormer(ctx context.Context, db database.DB) (*Former, error) {
	if db.Store == nil {
		return nil, nil
	}
	values, err := db.Store.Read(ctx)
	return FormerIn(db, values), err
}

// Pattern returns an entry of ignore.topics that may have left out a row, going
// by its transaction ID, or "".
func (f *Former) Pattern(row *table.Row) string {
	if f == nil || row.Unsent {
		return ""
	}
	isOlder := func(rule int) bool { return f.rules[rule].Until == 0 || row.XID < f.rules[rule].Until }
	_, pattern := f.Table(row.Table()).match(&row.Event, isOlder)
	return pattern
}

// Topic returns the present topic of a row, and whether a rule matches the row,
// whatever its age.
func (f *Former) Topic(row *table.Row) (topic string, matches bool) {
	topic, pattern := f.Table(row.Table()).match(&row.Event, func(int) bool { return true })
	return topic, pattern != ""
}

// Settle removes the rules, because a person has declared that their events are
// not needed.
func (f *Former) Settle(ctx context.Context) error {
	return f.update(ctx, func(formerRule) []byte { return nil })
}

// maxReplayed is how many topics a rule remembers, so that it fits into one
// record.
const maxReplayed = 500

// Replayed records that all rows of some topics were published. all says that
// no other row is left. The rows must have been read after f.
func (f *Former) Replayed(ctx context.Context, topics []string, all bool) error {
	return f.update(ctx, func(rule formerRule) []byte {
		if all && !rule.messages {
			return nil
		}
		replayed := slices.Concat(rule.Replayed, topics)
		rule.Replayed = replayed[:min(len(replayed), maxReplayed)]
		return rule.encode()
	})
}

// ForgetIfEmpty removes the rules if they have no rows, so that nobody looks
// for these again.
func (f *Former) ForgetIfEmpty(ctx context.Context) error {
	if f == nil {
		return nil
	}
	var found Events
	if err := f.count(ctx, &found); err != nil || found.Rows > 0 {
		return err
	}
	return f.Replayed(ctx, nil, true)
}

// update replaces each rule that nobody has changed meanwhile. It does nothing
// while the bridge may ignore other events than the configuration does.
func (f *Former) update(ctx context.Context, replace func(formerRule) []byte) error {
	if f == nil || !f.inEffect {
		return nil
	}
	values, err := f.db.Store.Read(ctx)
	if err != nil {
		return err
	}
	for _, rule := range f.rules {
		if !bytes.Equal(values[rule.storedAt], rule.value) {
			continue
		}
		if err := state.Put(ctx, f.db.Store, rule.storedAt, replace(rule)); err != nil {
			return err
		}
	}
	return nil
}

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

// Table returns the FormerTable of schema.table.
func (f *Former) Table(name string) *FormerTable {
	if f == nil {
		return nil
	}
	if f.tables[name] == nil {
		f.tables[name] = f.newTable(name)
	}
	return f.tables[name]
}

func (f *Former) newTable(name string) *FormerTable {
	tables := slices.Concat(f.db.Database.Outbox, f.db.Database.Patterns)
	i := slices.IndexFunc(tables, func(t config.Outbox) bool { return decode.Match(t.Table, name) })
	if i < 0 {
		return nil
	}
	t := &FormerTable{of: f, outbox: tables[i]}
	t.outbox.Table = name
	t.ev.Layout = decode.NewLayout(f.db.Table(t.outbox), &t.ev)
	naming := config.TopicNamings(&f.db.Database)[i]
	naming.Name = name
	t.present, _ = t.use(naming) // the layout has its columns
	for n, rule := range f.rules {
		for _, former := range rule.SourcesOf(naming, f.db.TopicNamings()) {
			source, ok := t.use(former)
			t.former = append(t.former, formerSource{Source: source, rule: n, unknown: !ok})
		}
	}
	return t
}
