package site

import (
	"fmt"
	"strings"
)

// Keys are parts of a configuration file. Each is a list of YAML keys with their values, in flow style and without the braces.
type Keys struct {
	Database   string // of the only database
	Table      string // of its table outbox
	Sink       string
	Checkpoint string
	Top        string // of the file itself
}

// Source is where walferry gets the events.
type Source struct {
	Name  string
	Keys  Keys
	Polls bool
}

// The sources. Marking polls too, but keeps its progress in a column of each row.
var (
	WAL     = Source{Name: "wal", Keys: Keys{Database: "slot: $NAME, publication: p"}}
	Polling = Source{Name: "poll", Polls: true, Keys: Keys{Database: "source: poll, poll: {interval: 100ms}"}}
	Marking = Source{Name: "mark", Polls: true, Keys: Keys{Database: Polling.Keys.Database, Table: "progress: {by: status}"}}
)

// Broker is where the events of one Site go. Package brokers has one for each broker that walferry supports.
type Broker interface {
	// Keys returns what chooses this broker in a configuration.
	Keys() Keys
	// Address returns what `walferry config new` and WALFERRY_BROKERS take, or "" if they cannot choose this broker.
	Address() string
	// Listen makes the broker keep the events of every topic. It is called after `walferry init`.
	Listen()
	// Messages returns all events that a consumer could have got so far. Those of one key and topic are in order.
	Messages() []Message
}

// Message is an event as a consumer gets it.
type Message struct {
	Topic, Key, Value string
	Headers           map[string]string
}

// Deployment is a Site whose walferry reads the table outbox from a source, and publishes to a broker.
type Deployment struct {
	*Site
	Source Source
	Broker Broker
}

// Topic returns the topic of the events that Write and Load insert.
func (d *Deployment) Topic() string { return d.Name + ".order" }

// Use writes the configuration: the keys of the source, those of the broker, and more.
func (d *Deployment) Use(more ...Keys) {
	d.T.Helper()
	all := append([]Keys{d.Source.Keys, d.Broker.Keys()}, more...)
	join := func(first string, part func(Keys) string) string {
		for _, keys := range all {
			if part(keys) != "" {
				first += ", " + part(keys)
			}
		}
		return strings.TrimPrefix(first, ", ")
	}
	d.Configure(fmt.Sprintf("{\ndatabases: [{%s, outbox: [{%s}]}],\nsink: {%s},\ncheckpoint: {%s},\n%s\n}",
		join("name: $NAME, dsn: '$DSN'", func(k Keys) string { return k.Database }),
		join("table: outbox, topic: '$NAME.{aggregatetype}'", func(k Keys) string { return k.Table }),
		join("", func(k Keys) string { return k.Sink }),
		join("interval: 100ms", func(k Keys) string { return k.Checkpoint }),
		join(ownAdmin, func(k Keys) string { return k.Top })))
}

// SetUp calls Use, runs `walferry init`, and lets the broker listen.
func (d *Deployment) SetUp(more ...Keys) {
	d.T.Helper()
	d.Use(more...)
	d.Do(0, "init")
	d.Broker.Listen()
}

// Write inserts an event for each text, such as a1, in a transaction of its own. The first letter is the key, and the payload is the text as a JSON
// string. Each ! makes the payload 2,000 bytes longer.
func (d *Deployment) Write(texts ...string) {
	d.T.Helper()
	for _, text := range texts {
		d.Exec(InsertOutbox, text[:1], `"`+text+strings.Repeat(" ", 2000*strings.Count(text, "!"))+`"`)
	}
}

// IDOf returns the id of the row that Write has inserted for a text.
func (d *Deployment) IDOf(text string) string {
	d.T.Helper()
	return d.Query(`SELECT id FROM outbox WHERE btrim(payload::text, '" ') = $1`, text)
}

// Text returns what Write was given for this message.
func (m Message) Text() string { return strings.Trim(m.Value, `" `) }

// Payloads returns the values of all messages so far.
func (d *Deployment) Payloads() (all [][]byte) {
	d.T.Helper()
	for _, m := range d.Broker.Messages() {
		all = append(all, []byte(m.Value))
	}
	return all
}

// Expect is ExpectIn for Topic.
func (d *Deployment) Expect(want string) {
	d.T.Helper()
	d.ExpectIn(d.Topic(), want)
}

// ExpectIn waits until a topic has as many events as want has words, which must be their texts. Events of different keys may have any order.
func (d *Deployment) ExpectIn(topic, want string) {
	d.T.Helper()
	byKey := func(texts []string) string {
		keys := map[byte][]string{}
		for _, text := range texts {
			keys[text[0]] = append(keys[text[0]], text)
		}
		return fmt.Sprint(keys)
	}
	var got []string
	Await(d.T, "the events of "+topic, func() error {
		got = nil
		for _, m := range d.Broker.Messages() {
			if m.Topic == topic {
				got = append(got, m.Text())
			}
		}
		if len(got) < len(strings.Fields(want)) {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
	if byKey(got) != byKey(strings.Fields(want)) {
		d.T.Fatalf("%s has %s, want %s", topic, got, want)
	}
}
