package ignored

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Why is how every command says that an event is ignored.
const Why = "its topic matches ignore.topics"

// HowToSend is the advice for events that were ignored, and are wanted now.
const HowToSend = "`walferry replay --from-table --in-place --topic PATTERN` publishes such rows"

// storedRule is a value of state.IgnoreRules.
type storedRule struct {
	config.IgnoreRule
	// Until is a transaction ID above those of all rows that the rule has left
	// out. It is 0 until the rule ends.
	Until uint64 `json:"until,omitempty"`
	// Ended is that moment by Postgres' clock, if it is known.
	Ended time.Time `json:"ended,omitzero"`
	// Replayed are the topics whose rows were published since then.
	Replayed []string `json:"replayed,omitempty"`
}

func (r storedRule) encode() []byte {
	value, _ := json.Marshal(r) // it has only strings, numbers and a time from Postgres
	return value
}

func (r storedRule) key(settings database.Settings) string {
	name := state.Hash(storedRule{IgnoreRule: r.IgnoreRule}.encode())[:16]
	return state.IgnoreRules.Key(name).Of(settings.CheckpointKey())
}

// lifted returns the tables and prefixes for which the configuration now
// publishes events that the rule has left out.
func (r storedRule) lifted(settings database.Settings) []config.TopicNaming {
	return r.Lifted(settings.Database.Ignore.Topics, settings.TopicNamings())
}

func ruleOf(settings database.Settings, pattern string) storedRule {
	return storedRule{IgnoreRule: config.IgnoreRule{Pattern: pattern, Sources: settings.TopicNamings()}}
}

// configuredRules returns the rules of the configuration in their stored form.
func configuredRules(settings database.Settings) state.Values {
	rules := state.Values{}
	for _, pattern := range settings.Database.Ignore.Topics {
		rule := ruleOf(settings, pattern)
		rules[rule.key(settings)] = rule.encode()
	}
	return rules
}

// unstoredRules returns those of configuredRules that values lacks, or has as
// ended.
func unstoredRules(settings database.Settings, values state.Values) state.Values {
	rules := configuredRules(settings)
	maps.DeleteFunc(rules, func(key string, value []byte) bool { return bytes.Equal(value, values[key]) })
	return rules
}

// storedRules returns the rules in values, by their keys. One that cannot be
// read may have left out any row.
func storedRules(settings database.Settings, values state.Values) map[string]storedRule {
	base := settings.CheckpointKey()
	rules := map[string]storedRule{}
	for name, value := range state.IgnoreRules.In(values, base) {
		var rule storedRule
		if json.Unmarshal(value, &rule) != nil || rule.Pattern == "" {
			rule = storedRule{IgnoreRule: config.IgnoreRule{Pattern: "*", Sources: []config.TopicNaming{{Name: "*"}}}}
		}
		rules[state.IgnoreRules.Key(name).Of(base)] = rule
	}
	var earlier struct {
		Version int               `json:"version"`
		Until   map[string]uint64 `json:"until"` // by pattern
	}
	_ = json.Unmarshal(state.IgnoredKey.In(values, base), &earlier) // only version 0.5.0 writes it
	for pattern, until := range earlier.Until {
		rule := ruleOf(settings, pattern)
		rule.Until = until
		rules[rule.key(settings)] = rule
	}
	return rules
}

// Changes compares ignore.topics with the rules that are in effect. added has
// the patterns that may leave out events which were published so far, and
// lifted those that have left out events which may be published now. With
// another topic or allowed_topics, a pattern can be in both.
func Changes(settings database.Settings, values state.Values) (added, lifted []string) {
	var inEffect []storedRule
	for _, rule := range storedRules(settings, values) {
		if rule.Until != 0 {
			continue
		}
		inEffect = append(inEffect, rule)
		if len(rule.lifted(settings)) > 0 {
			lifted = append(lifted, rule.Pattern)
		}
	}
	for _, pattern := range settings.Database.Ignore.Topics {
		rule := ruleOf(settings, pattern)
		covers := func(stored storedRule) bool { return len(rule.Lifted([]string{stored.Pattern}, stored.Sources)) == 0 }
		if !slices.ContainsFunc(inEffect, covers) {
			added = append(added, pattern)
		}
	}
	slices.Sort(lifted)
	return added, slices.Compact(lifted)
}

// RulesInEffect returns the stored rules that have not ended.
func RulesInEffect(settings database.Settings, values state.Values) (rules []config.IgnoreRule) {
	for _, rule := range storedRules(settings, values) {
		if rule.Until == 0 {
			rules = append(rules, rule.IgnoreRule)
		}
	}
	return rules
}

// Follow returns what a session must store before its first event: the rules
// that are new, and the end of those that the configuration has lifted. The
// result is empty if nothing has changed.
func Follow(ctx context.Context, db database.DB, values state.Values) (state.Values, error) {
	wanted := configuredRules(db.Settings)
	wanted[state.IgnoredKey.Of(db.CheckpointKey())] = nil
	for key, rule := range storedRules(db.Settings, values) {
		if wanted[key] != nil {
			continue
		}
		if len(rule.lifted(db.Settings)) == 0 {
			wanted[key] = nil
			continue
		}
		if rule.Until == 0 {
			var err error
			if rule.Until, rule.Ended, err = present(ctx, db); err != nil {
				return nil, err
			}
		}
		wanted[key] = rule.encode()
	}
	maps.DeleteFunc(wanted, func(key string, value []byte) bool { return bytes.Equal(value, values[key]) })
	return wanted, nil
}

// AfterMove returns what must be stored with the first checkpoint of another
// cluster. The transaction IDs there do not tell which rows are older than the
// end of a rule, so each rule that has ended covers all rows so far.
func AfterMove(ctx context.Context, db database.DB, values state.Values) (state.Values, error) {
	rules := storedRules(db.Settings, values)
	if len(rules) == 0 {
		return nil, nil
	}

	next, _, err := present(ctx, db)
	if err != nil {
		return nil, err
	}

	moved := state.Values{state.IgnoredKey.Of(db.CheckpointKey()): nil}
	for key, rule := range rules {
		if rule.Until != 0 {
			rule.Until = next
		}
		moved[key] = rule.encode()
	}
	return moved, nil
}

// present returns the values of storedRule.Until and storedRule.Ended for a
// rule that ends now.
func present(ctx context.Context, db database.DB) (until uint64, now time.Time, err error) {
	err = db.PG.With(ctx, func(conn *pgx.Conn) error {
		const sql = "/* walferry:ignored */ select " + table.SnapshotXmax + " as until, to_json(now()) as ended"
		return conn.QueryRow(ctx, sql).Scan(&until, &now)
	})
	if err != nil {
		return 0, now, fmt.Errorf("note the end of an entry of ignore.topics: %w", err)
	}
	return until, now, nil
}

// Note stores the entries of ignore.topics. A command calls it before it
// records rows as accounted for.
func Note(ctx context.Context, db database.DB) error {
	if len(db.Database.Ignore.Topics) == 0 || db.Store == nil {
		return nil
	}
	values, err := db.Store.Read(ctx)
	if err != nil {
		return err
	}
	for key, value := range unstoredRules(db.Settings, values) {
		if err := state.Put(ctx, db.Store, key, value); err != nil {
			return err
		}
	}
	return nil
}
