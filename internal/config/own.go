package config

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// OwnSections are the sections of a [Config] that an entry of databases replaces for itself. Each replaces the whole section, and kafka and sink
// count as one. After parsing, an entry has none of them, or all with the values that apply to it. Read them through [For].
type OwnSections struct {
	OwnKafka      *Kafka      `yaml:"kafka"`
	OwnSink       *Sink       `yaml:"sink"`
	OwnState      *State      `yaml:"state"`
	OwnDelivery   string      `yaml:"delivery" enum:"at_least_once|exactly_once"`
	OwnCheckpoint *Checkpoint `yaml:"checkpoint"`
}

// sectionKeys are the YAML keys of OwnSections.
var sectionKeys = []string{"kafka", "sink", "state", "delivery", "checkpoint"}

// HasOwnSections reports whether db replaces any section of its file.
func HasOwnSections(db Database) bool { return db.OwnSections != OwnSections{} }

// replaces reports whether the section with this YAML key is replaced.
func (s OwnSections) replaces(key string) bool {
	switch key {
	case "kafka", "sink":
		return s.OwnKafka != nil || s.OwnSink != nil
	case "state":
		return s.OwnState != nil
	case "delivery":
		return s.OwnDelivery != ""
	case "checkpoint":
		return s.OwnCheckpoint != nil
	}
	return false
}

// For returns c as it applies to one of its entries. Only the result says where the events of db go, and where its state is kept.
func For(c *Config, db Database) *Config {
	one := *c
	if db.replaces("sink") {
		one.Kafka = *cmp.Or(db.OwnKafka, new(defaults[Kafka]()))
		one.Sink = *cmp.Or(db.OwnSink, new(defaults[Sink]()))
	}
	one.State = *cmp.Or(db.OwnState, &c.State)
	one.Delivery = cmp.Or(db.OwnDelivery, c.Delivery)
	one.Checkpoint = *cmp.Or(db.OwnCheckpoint, &c.Checkpoint)
	return &one
}

// Alone returns a configuration that has only db, with all sections at the top, and nothing of the process. So it does not depend on where
// the file has a section.
func Alone(c *Config, db Database) Config {
	one := For(c, db)
	db.OwnSections = OwnSections{}
	return Config{Databases: []Database{db}, Kafka: one.Kafka, Sink: one.Sink, State: one.State, Delivery: one.Delivery, Checkpoint: one.Checkpoint}
}

// ByDestination groups entries of c that have the same destination and the same store, with the same options.
func ByDestination(c *Config, databases []Database) (groups [][]Database) {
	for _, db := range databases {
		isSame := func(group []Database) bool { return Changed(*For(c, group[0]), *For(c, db)) == nil }
		if i := slices.IndexFunc(groups, isSame); i >= 0 {
			groups[i] = append(groups[i], db)
		} else {
			groups = append(groups, []Database{db})
		}
	}
	return groups
}

// Names returns the name of each database.
func Names(databases []Database) (names []string) {
	for _, db := range databases {
		names = append(names, db.Name)
	}
	return names
}

// MayShareBroker reports whether two results of [For] may publish to the same server. One server can have several addresses, so only the
// kind of destination rules that out.
func MayShareBroker(a, b *Config) bool { return SinkKey(a.Sink) == SinkKey(b.Sink) }

func entryPath(i int) string { return fmt.Sprintf("databases[%d]", i) }

// sectionOf returns the first key of a YAML path.
func sectionOf(path string) string {
	key, _, _ := strings.Cut(path, ".")
	return key
}

// scope is the entry whose sections are being checked. The zero value stands for the top of the file.
type scope struct {
	entry string // its YAML path
	own   OwnSections
}

// place returns the YAML path at which the file has an option of the scope.
func (s scope) place(path string) string {
	if s.own.replaces(sectionOf(path)) {
		return s.entry + "." + path
	}
	return path
}

// note returns what an error adds if it is about a section that the entry takes from the top of the file.
func (s scope) note(path string) string {
	if key := sectionOf(path); s.entry != "" && slices.Contains(sectionKeys, key) {
		return fmt.Sprintf(" (for %s, which may have its own %s)", s.entry, key)
	}
	return ""
}

// nodes returns the nodes of a file as if the entry's sections were at its top.
func (s scope) nodes(file map[string]node) map[string]node {
	nodes := maps.Clone(file)
	maps.DeleteFunc(nodes, func(path string, _ node) bool { return s.own.replaces(sectionOf(path)) })
	mayLeaveKafka := s.own.OwnSink != nil || s.own.OwnState != nil
	if mayLeaveKafka { // the file's topic is for the entries that keep their state there
		delete(nodes, "checkpoint.topic")
	}
	for path, at := range file {
		if rest, ok := strings.CutPrefix(path, s.entry+"."); ok && s.own.replaces(sectionOf(rest)) {
			nodes[rest] = at
		}
	}
	return nodes
}

// ownDestination checks an entry that has sections of its own, by the rules for the top of a file, and completes those sections.
// written is the configuration before any rule has changed it.
func (d validator) ownDestination(written *Config, i int) {
	db := &written.Databases[i]
	file := d.nodes
	d.scope = scope{entryPath(i), db.OwnSections}
	d.nodes = d.scope.nodes(file)
	d.shared = nil

	one := For(written, *db)
	d.destination(one, []int{i})
	db.OwnSections = OwnSections{&one.Kafka, &one.Sink, &one.State, one.Delivery, &one.Checkpoint}

	d.scope = scope{}
	d.nodes = file
	d.shared = nil
}

// unusedSections warns of the sections at the top of the file that all entries replace. Call it before ownDestination.
func (d validator) unusedSections(c *Config) {
	for _, key := range sectionKeys {
		_, given := d.nodes[key]
		isUsed := slices.ContainsFunc(c.Databases, func(db Database) bool { return !db.replaces(key) })
		if given && !isUsed {
			d.warnf(key, "has no effect: each entry of databases replaces it")
		}
	}
}
