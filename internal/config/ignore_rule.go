package config

import (
	"maps"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/debezium"
)

// IgnoreRule is an entry of ignore.topics, with the other options that decide which events it leaves out. It is stored.
type IgnoreRule struct {
	Pattern string        `json:"pattern"`
	Sources []TopicNaming `json:"sources"`
}

// TopicNaming says how an entry of outbox or messages names its topics.
type TopicNaming struct {
	Name     string   `json:"name"` // of the table, or the prefix; either may be a pattern
	Messages bool     `json:"messages,omitempty"`
	Topic    string   `json:"topic"`
	Allowed  []string `json:"allowed,omitempty"`
	// Columns has the column of each role that Topic names, unless the column is called like the role.
	Columns map[string]string `json:"columns,omitempty"`
	// Regex and Replacement are Debezium's options, if Topic cannot express them.
	Regex       string `json:"regex,omitempty"`
	Replacement string `json:"replacement,omitempty"`
}

// TopicNamings returns those of all tables of db, and then those of its logical messages.
func TopicNamings(db *Database) (all []TopicNaming) {
	add := func(name string, messages bool, r *Routing) {
		n := TopicNaming{Name: name, Messages: messages, Topic: r.Topic, Allowed: r.AllowedTopics, Columns: TopicColumns(r.Topic, r.Columns)}
		if r.DebeziumOptions != nil && r.DebeziumOptions.Rename != nil {
			n.Regex = r.Debezium[debezium.TopicRegex]
			n.Replacement = r.Debezium[debezium.TopicReplacement]
		}
		all = append(all, n)
	}
	for _, t := range slices.Concat(db.Outbox, db.Patterns) {
		add(t.Table, false, &t.Routing)
	}
	for _, m := range db.Messages {
		if m.Prefix != "" {
			add(m.Prefix, true, &m.Routing)
		}
	}
	return all
}

// TopicColumns returns TopicNaming.Columns for a template.
func TopicColumns(topic string, columns Columns) map[string]string {
	found := map[string]string{}
	for i, column := range columns {
		role := decode.Roles[i].Name
		hasOwnName := column != "" && column != role
		if hasOwnName && strings.Contains(topic, "{"+role+"}") {
			found[role] = column
		}
	}
	return found
}

// Source returns n as the router needs it. Like route.ParseTemplate, it adds the columns that are missing.
func (n TopicNaming) Source(columns *decode.Columns) (source route.Source, err error) {
	source.Allowed = n.Allowed
	if n.Regex != "" {
		options := map[string]string{debezium.TopicRegex: n.Regex}
		if n.Replacement != "" {
			options[debezium.TopicReplacement] = n.Replacement
		}
		source.Rename = debezium.Parse(options, func(string, string) {}).Rename // the two were valid, and the others do not matter
	}
	source.Topic, err = route.ParseTemplate(n.Topic, columns)
	return source, err
}

// mayGive reports whether n can give a topic that matches a pattern, allowed or not.
func (n TopicNaming) mayGive(pattern string) bool {
	source, err := n.Source(new(decode.DefaultColumns()))
	return err != nil || source.Rename != nil || overlap(source.Topic.Pattern(), pattern)
}

func (n TopicNaming) sameEntry(other TopicNaming) bool {
	return n.Name == other.Name && n.Messages == other.Messages
}

// sameNames reports whether both give each event the same topic.
func (n TopicNaming) sameNames(other TopicNaming) bool {
	sameTemplate := n.Topic == other.Topic && maps.Equal(n.Columns, other.Columns)
	return sameTemplate && n.Regex == other.Regex && n.Replacement == other.Replacement
}

// SourcesOf returns the sources of r to which the events of n may have belonged. present are all sources of the configuration of n.
func (r IgnoreRule) SourcesOf(n TopicNaming, present []TopicNaming) []TopicNaming {
	var found, gone []TopicNaming
	isNew := !slices.ContainsFunc(r.Sources, n.sameEntry)
	for _, former := range r.Sources {
		isGone := !slices.ContainsFunc(present, former.sameEntry)
		isFirstMatch := isNew && found == nil && decode.Match(former.Name, n.Name)
		switch {
		case former.Messages != n.Messages:
		case isFirstMatch, former.sameEntry(n), isGone && decode.Match(n.Name, former.Name):
			found = append(found, former)
		case isGone:
			gone = append(gone, former)
		}
	}
	if found == nil { // it may have been renamed
		return gone
	}
	return found
}

// Lifted returns those of the present sources that may publish an event which r leaves out, if ignore.topics has these patterns.
func (r IgnoreRule) Lifted(patterns []string, present []TopicNaming) (lifted []TopicNaming) {
	for _, now := range present {
		isLifted := func(former TopicNaming) bool {
			return former.mayGive(r.Pattern) && !r.stillHolds(former, now, patterns)
		}
		if slices.ContainsFunc(r.SourcesOf(now, present), isLifted) {
			lifted = append(lifted, now)
		}
	}
	return lifted
}

// stillHolds reports whether it is certain that the patterns leave out all events of a source that r has left out.
func (r IgnoreRule) stillHolds(former, now TopicNaming, patterns []string) bool {
	covers := func(pattern string) bool { return pattern != allOthers && decode.Match(pattern, r.Pattern) }
	wasIgnored := func(allowed string) bool {
		if r.Pattern == allOthers {
			return !matchesAny(former.Allowed, allowed)
		}
		return overlap(r.Pattern, allowed)
	}
	allowsNoMore := slices.Contains(patterns, allOthers) && !slices.ContainsFunc(now.Allowed, wasIgnored)
	return former.sameNames(now) && (slices.ContainsFunc(patterns, covers) || allowsNoMore)
}

// MovedSources returns the sources of to with events that from stops publishing, and that to begins to publish. added has the patterns that are
// new in ignore.topics of from, and lifted those that no longer hold for to.
func MovedSources(from, to *Database, added, lifted []string) (moved []TopicNaming) {
	for _, taker := range TopicNamings(to) {
		gives := func(giver TopicNaming) bool {
			moves := func(pattern string) bool {
				rule := IgnoreRule{Pattern: pattern}
				isTaken := giver.mayGive(pattern) && !rule.stillHolds(giver, taker, to.Ignore.Topics)
				hadIgnored := func(former string) bool { return !giver.sameNames(taker) || overlap(former, pattern) }
				return isTaken && slices.ContainsFunc(lifted, hadIgnored)
			}
			sameEvents := giver.Messages == taker.Messages && overlap(giver.Name, taker.Name)
			return sameEvents && slices.ContainsFunc(added, moves)
		}
		if slices.ContainsFunc(TopicNamings(from), gives) {
			moved = append(moved, taker)
		}
	}
	return moved
}

// NamingChanged reports whether db names the topics of some events of a source in another way than when r was stored.
func (r IgnoreRule) NamingChanged(db *Database, source TopicNaming) bool {
	present := TopicNamings(db)
	for _, now := range present {
		sameEvents := now.Messages == source.Messages && overlap(now.Name, source.Name)
		differs := func(former TopicNaming) bool { return !former.sameNames(now) }
		if sameEvents && slices.ContainsFunc(r.SourcesOf(now, present), differs) {
			return true
		}
	}
	return false
}

func (n TopicNaming) patterns() []string {
	source, _ := n.Source(new(decode.DefaultColumns())) // routingRules.topic reports the error
	return source.Patterns()
}

func (n TopicNaming) publishes(db *Database, topic string) bool {
	return matchesAny(n.patterns(), topic) && !Ignores(db.Ignore.Topics, n.Allowed, topic)
}
