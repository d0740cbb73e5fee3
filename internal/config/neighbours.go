package config

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// place is the result of locate.
type place struct{ server, database string }

// places has the place of each DSN, until a configuration is read again. Each entry asks for the places of all others, and parsing a DSN
// also loads its certificates.
var places sync.Map

// locate returns the server and the Postgres database that the DSN of db names. Both are "" if that cannot be read.
func locate(db Database) (server, database string) {
	_, dsn, err := db.readDSN()
	if err != nil {
		return "", ""
	}
	cached, _ := places.Load(dsn)
	if p, known := cached.(place); known {
		return p.server, p.database
	}
	config, _, err := parseDSN(dsn)
	if err != nil {
		return "", ""
	}
	server = fmt.Sprintf("%s:%d", strings.ToLower(config.Host), config.Port)
	database = cmp.Or(config.Database, config.User)
	places.Store(dsn, place{server, database})
	return server, database
}

// location is locate as one text, or "".
func location(db Database) string {
	server, database := locate(db)
	if server == "" {
		return ""
	}
	return server + "/" + database
}

// SameServer reports whether the DSNs of two entries have the same host and port.
func SameServer(a, b Database) bool {
	ours, _ := locate(a)
	theirs, _ := locate(b)
	return ours != "" && ours == theirs
}

func sameLocation(a, b Database) bool {
	at := location(a)
	return at != "" && at == location(b)
}

// Neighbours returns the other entries among all whose DSN names the same Postgres database as that of db.
func Neighbours(all []Database, db Database) (neighbours []Database) {
	at := location(db)
	for _, other := range all {
		if other.Name != db.Name && at != "" && at == location(other) {
			neighbours = append(neighbours, other)
		}
	}
	return neighbours
}

// connections checks the DSN of each entry, and that no two entries have the same name or the same slot. That keeps their stored keys apart.
func (d validator) connections(c *Config) {
	places.Clear() // a service file may have changed
	names := map[string]string{}
	slots := map[string]string{}
	defer func() { d.unused = false }()
	for i := range c.Databases {
		path, db := entryPath(i), &c.Databases[i]
		d.unique(names, path+".name", db.Name, "the file")
		d.unused = d.only != "" && db.Name != d.only
		if at := d.connection(path, db); at != "" && db.Slot != "" {
			d.unique(slots, path+".slot", at+" "+db.Slot, "its Postgres server")
			if retention := db.RetentionSlot(); retention != "" {
				d.unique(slots, path+".retain", at+" "+retention, "its Postgres server, as the name of a slot")
			}
		}
	}
}

// sharedFiles refuses a file that two entries would write.
func (d validator) sharedFiles(c *Config) {
	writers := map[string]int{}
	for i, db := range c.Databases {
		file := For(c, db).Sink.File
		if file == "" || file == "-" {
			continue
		}
		if absolute, err := filepath.Abs(file); err == nil {
			file = absolute
		}
		first, taken := writers[file]
		_, isOwn := d.nodes[entryPath(i)+".sink"]
		switch {
		case !taken:
			writers[file] = i
		case isOwn:
			d.errorf(entryPath(i)+".sink.file", "must not be the file of %s: a file takes the events of one database", entryPath(first))
		default:
			d.errorf("sink.file", "must be - with more than one database: a file takes the events of one")
		}
	}
}

// sharedTopics refuses events or dead letters in a topic that another entry uses for something else. Compaction would delete them.
func (d validator) sharedTopics(c *Config) {
	for i, db := range c.Databases {
		if !HasOwnSections(db) { // the rules of one destination keep the others apart
			continue
		}
		for j := range c.Databases {
			d.topicsOf(c, i, j)
			d.topicsOf(c, j, i)
		}
	}
}

// topicsOf checks that the entry writer stays out of the topics in which the entry owner keeps its state.
func (d validator) topicsOf(c *Config, writer, owner int) {
	db := &c.Databases[writer]
	ours := For(c, *db)
	theirs := For(c, c.Databases[owner])
	sameCluster := slices.ContainsFunc(ours.Kafka.Brokers, func(broker string) bool { return slices.Contains(theirs.Kafka.Brokers, broker) })
	if writer == owner || !sameCluster || theirs.State.Store != "" {
		return
	}
	refuse := func(topic, key string) {
		d.errorf(entryPath(writer), "must not write to topic %s, which is the %s of %s", show(topic), key, entryPath(owner))
	}
	if ours.State.Store == "" && ours.Kafka.DeadLetterTopic == theirs.Checkpoint.Topic {
		refuse(theirs.Checkpoint.Topic, "checkpoint.topic")
	}
	for _, r := range db.Sources() {
		switch {
		case theirs.Checkpoint.Topic != "" && route.Collides(r.Topic, theirs.Checkpoint.Topic):
			refuse(r.Topic, "checkpoint.topic")
		case route.Collides(r.Topic, theirs.Kafka.DeadLetterTopic):
			refuse(r.Topic, "kafka.dead_letter_topic")
		}
	}
}

// sharedMarks refuses to mark or delete the rows of a table that an entry with another destination reads. A mark does not say which destination
// has the event. Polling itself refuses the pollers that would take each other's rows, whatever their files say.
func (d validator) sharedMarks(c *Config) {
	for i, db := range c.Databases {
		differs := func(other Database) bool { return HasOwnSections(db) || HasOwnSections(other) }
		for n, t := range db.Outbox {
			if !db.Polls() || !t.Progress.Marks() {
				continue
			}
			if other := otherReader(c, db, t.Table, differs); other != nil {
				d.errorf(fmt.Sprintf("%s.outbox[%d].progress.by", entryPath(i), n),
					"must be snapshot, because database %s reads table %s too: a row that is marked or deleted for one is not delivered for the other",
					other.Name, t.Table)
			}
		}
	}
}

// sharedKeep warns of a keep that another entry undercuts. An entry releases its rows as soon as they are delivered, whatever their age.
func (d validator) sharedKeep(c *Config) {
	for i, db := range c.Databases {
		deletesSooner := func(other Database) bool { return 0 < other.Keep && other.Keep < db.Keep }
		for _, t := range slices.Concat(db.Outbox, db.Patterns) {
			if other := otherReader(c, db, t.Table, deletesSooner); other != nil {
				d.warnf(entryPath(i)+".keep", "has no effect on table %s, whose rows database %s deletes sooner: set keep in one of them", t.Table, other.Name)
			}
		}
	}
}

// otherReader returns another entry that reads a table of db and meets a condition, or nil.
func otherReader(c *Config, db Database, table string, meets func(Database) bool) *Database {
	for i, other := range c.Databases {
		isCandidate := other.Name != db.Name && meets(other) && readsTable(other, table)
		if isCandidate && sameLocation(db, other) {
			return &c.Databases[i]
		}
	}
	return nil
}

// readsTable reports whether db lists a table, by its name or by a pattern.
func readsTable(db Database, table string) bool {
	schema, name, _ := strings.Cut(table, ".")
	return slices.ContainsFunc(slices.Concat(db.Outbox, db.Patterns), func(t Outbox) bool {
		schemas, names, _ := strings.Cut(t.Table, ".")
		return decode.Match(schemas, schema) && decode.Match(names, name)
	})
}
