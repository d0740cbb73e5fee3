package ignored

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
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
