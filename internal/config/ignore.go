package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// Ignore names what is not published on purpose. In all lists, * stands for any text.
//
// Tables and Prefixes are no sources of events, although walferry has a reason to think so. They take nothing away from [Database.Outbox] or
// [Database.Messages]. Topics leaves out events of those.
type Ignore struct {
	Tables   []string `yaml:"tables"` // schema.table; if the schema is omitted, parsing adds "public."
	Prefixes []string `yaml:"prefixes"`
	Topics   []string `yaml:"topics" fingerprint:"omitzero"`
}

// allOthers is the entry of ignore.topics that stands for all topics except allowed_topics.
const allOthers = "*"

// Ignores reports whether entries of ignore.topics leave out a topic of a source with these allowed_topics.
func Ignores(patterns, allowed []string, topic string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		if pattern == allOthers {
			return !matchesAny(allowed, topic)
		}
		return decode.Match(pattern, topic)
	})
}

// DescribeIgnored lists entries of ignore.topics for a person.
func DescribeIgnored(patterns []string) string {
	words := slices.Clone(patterns)
	if i := slices.Index(words, allOthers); i >= 0 {
		words[i] = "* (all except allowed_topics)"
	}
	return strings.Join(words, ", ")
}

func matchesAny(patterns []string, topic string) bool {
	return len(patterns) > 0 && route.Allows(patterns, topic)
}

// IgnoresTopic reports whether db ignores a topic in all of its sources. For one of route.Source.Patterns, it reports whether one entry has all
// of its topics.
func IgnoresTopic(db *Database, topic string) bool {
	var allowed []string
	for _, r := range db.Sources() {
		allowed = append(allowed, r.AllowedTopics...)
	}
	return Ignores(db.Ignore.Topics, allowed, topic)
}

// MayPublish reports whether an event of any database of c may go to a topic.
func MayPublish(c *Config, topic string) bool {
	for i := range c.Databases {
		db := &c.Databases[i]
		gives := func(s route.Source) bool { return route.Allows(s.Patterns(), topic) }
		if slices.ContainsFunc(topicSources(db), gives) && !IgnoresTopic(db, topic) {
			return true
		}
	}
	return false
}

// MayPublishAny reports whether an event of db may go to a topic that matches a pattern. In doubt it is true.
func MayPublishAny(db *Database, pattern string) bool {
	ignoresAll := func(topics string) bool { // route.Source.Patterns already leaves out what allOthers ignores
		return slices.ContainsFunc(db.Ignore.Topics, func(entry string) bool { return entry != allOthers && decode.Match(entry, topics) })
	}
	reaches := func(given string) bool { return overlap(given, pattern) && !ignoresAll(given) }
	gives := func(s route.Source) bool { return slices.ContainsFunc(s.Patterns(), reaches) }
	return !ignoresAll(pattern) && slices.ContainsFunc(topicSources(db), gives)
}

// topicSources returns how the sources of db name their topics. It leaves out logical messages that are turned off.
func topicSources(db *Database) (sources []route.Source) {
	used := *db
	used.Messages = slices.DeleteFunc(slices.Clone(db.Messages), func(m Messages) bool { return m.Prefix == "" })
	for _, r := range used.Sources() {
		columns := r.Columns.Decode()
		source := route.Source{Allowed: r.AllowedTopics}
		source.Topic, _ = route.ParseTemplate(r.Topic, &columns) // routingRules.topic reports the error
		if r.DebeziumOptions != nil {
			source.Rename = r.DebeziumOptions.Rename
		}
		sources = append(sources, source)
	}
	return sources
}

// ignore refuses an entry that has no effect, because it is published all the same.
func (d routingRules) ignore(path string, c *Config, db *Database) {
	for i := range db.Ignore.Tables {
		at, t := fmt.Sprintf("%s.tables[%d]", path, i), Outbox{Table: db.Ignore.Tables[i]}
		d.table(at, &t)
		db.Ignore.Tables[i] = t.Table
		published := slices.ContainsFunc(slices.Concat(db.Outbox, db.Patterns), func(o Outbox) bool { return decode.Match(o.Table, t.Table) })
		d.must(!published, at, "match no entry of outbox, which publishes it all the same")
	}
	for i, prefix := range db.Ignore.Prefixes {
		published := slices.ContainsFunc(db.Messages, func(m Messages) bool { return decode.Match(m.Prefix, prefix) })
		d.must(prefix != "" && !published, fmt.Sprintf("%s.prefixes[%d]", path, i), "be a prefix that matches no entry of messages")
	}
	d.ignoredTopics(path+".topics", c, db)
}

// ignoredTopics refuses an entry that no event can match, and entries that leave nothing to publish.
func (d routingRules) ignoredTopics(path string, c *Config, db *Database) {
	sources := topicSources(db)
	if len(db.Ignore.Topics) == 0 || len(sources) == 0 {
		return
	}
	var possible, allowed []string
	for _, source := range sources {
		allowed = append(allowed, source.Patterns()...)
		source.Allowed = nil // a topic that is not allowed may be ignored
		possible = append(possible, source.Patterns()...)
	}
	for i, ignored := range db.Ignore.Topics {
		at := fmt.Sprintf("%s[%d]", path, i)
		d.topicPattern(at, c, ignored, "be "+topicName+", with * for any text")
		d.patternSyntax(at, ignored)
		canMatch := slices.ContainsFunc(possible, func(pattern string) bool { return overlap(pattern, ignored) })
		d.must(canMatch, at, "match the whole name of a topic, such as %s", possible[0])
	}
	if !slices.ContainsFunc(allowed, func(pattern string) bool { return !IgnoresTopic(db, pattern) }) {
		d.errorf(path, "must leave a topic to publish: every event would be dropped. `walferry pause` stops publishing, and loses nothing")
	}
	if i := slices.Index(db.Ignore.Topics, allOthers); i >= 0 {
		d.onlyAllowed(fmt.Sprintf("%s[%d]", path, i), db)
	}
}

// onlyAllowed refuses allowed_topics that are missing or cannot match. With allOthers, such a mistake would drop events, and not halt at them.
func (d routingRules) onlyAllowed(path string, db *Database) {
	const means = "is *, which ignores all topics except allowed_topics"
	for _, source := range TopicNamings(db) {
		if len(source.Allowed) == 0 {
			d.errorf(path, "%s: set allowed_topics for %s", means, show(source.Name))
		}
		for _, allowed := range source.Allowed {
			if foreignSyntax(allowed) != "" || !anyMayGive(db, allowed) {
				d.errorf(path, "%s: %s there must match the whole name of a topic, with * for any text", means, show(allowed))
			}
		}
	}
}

func anyMayGive(db *Database, pattern string) bool {
	return slices.ContainsFunc(TopicNamings(db), func(n TopicNaming) bool { return n.mayGive(pattern) })
}

// overlap reports whether some name matches both patterns.
func overlap(a, b string) bool {
	aFirst, _, aIsPattern := strings.Cut(a, "*")
	bFirst, _, bIsPattern := strings.Cut(b, "*")
	if !aIsPattern || !bIsPattern {
		return decode.Match(a, b) || decode.Match(b, a)
	}
	// A * takes whatever the other pattern has between its ends.
	aLast := a[strings.LastIndex(a, "*")+1:]
	bLast := b[strings.LastIndex(b, "*")+1:]
	sameStart := strings.HasPrefix(aFirst, bFirst) || strings.HasPrefix(bFirst, aFirst)
	sameEnd := strings.HasSuffix(aLast, bLast) || strings.HasSuffix(bLast, aLast)
	return sameStart && sameEnd
}

// TopicOf returns the topic of an event, even if that is not legal or not allowed. named is false if one of its values
// is NULL.
func TopicOf(source route.Source, ev *decode.Event) (topic string, named bool) {
	name, err := source.Topic.Append(nil, ev)
	switch {
	case err != nil:
		return "", false
	case source.Rename != nil:
		return source.Rename(string(name)), true
	}
	return string(name), true
}
