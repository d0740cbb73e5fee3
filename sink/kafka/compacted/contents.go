package compacted

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Record is a value in the topic. All callers share its bytes, so none may change them.
type Record struct {
	Key      string
	Value    []byte // nil for a tombstone
	Offset   int64
	Producer int64
}

// Uncommitted is a record whose transaction has no marker yet.
type Uncommitted struct {
	Record
	Seen time.Time // when it was fetched
}

// foreignBytes is how much may be written under a name that nobody has asked for, before only its checkpoints are kept. So other deployments
// cost little memory, and a database that was just set up can be added to a process without reading the topic again.
const foreignBytes = 64 << 10

// contents has the live keys of the topic. It is given uncommitted records, and applies the markers itself, because a read_committed consumer
// would wait for any open transaction, whose producer may be dead. This is safe under compaction, because a marker outlives the records of its
// transaction (Kafka's LogCleaner, CleanedTransactionMetadata).
type contents struct {
	wanted map[string]bool         // the names whose values are all kept
	groups map[string]*group       // by name
	open   map[int64][]Uncommitted // by producer, in the order of the topic
}

// group has the committed records of the keys that begin with one name.
type group struct {
	latest  map[string]Record // by key; no tombstones
	written int               // the bytes that count towards foreignBytes
}

func (g *group) onlyCheckpoints() bool { return g.written > foreignBytes }

func newContents(wanted map[string]bool) *contents {
	return &contents{wanted: wanted, groups: map[string]*group{}, open: map[int64][]Uncommitted{}}
}

// NameOf returns the first part of a key.
func NameOf(key string) string {
	name, _, _ := strings.Cut(key, "/")
	return name
}

// IsCheckpoint reports whether a key has the form NAME/SLOT.
func IsCheckpoint(key string) bool { return strings.Count(key, "/") == 1 }

// want keeps all values of a name from now on. It returns false if some were already left out.
func (c *contents) want(name string) (complete bool) {
	c.wanted[name] = true
	g := c.groups[name]
	return g == nil || !g.onlyCheckpoints()
}

// add applies the next records of the topic. It copies only the values that are live afterwards, because most are replaced at once.
func (c *contents) add(records []*kgo.Record, fetched time.Time) {
	keys := map[string]string{} // so that each key is allocated once
	for _, r := range records {
		if r.Attrs.IsControl() {
			c.end(r)
			continue
		}
		key, known := keys[string(r.Key)]
		if !known {
			key = string(r.Key)
			keys[key] = key
		}
		record := Record{Key: key, Value: r.Value, Offset: r.Offset, Producer: r.ProducerID}
		if r.Attrs.IsTransactional() {
			c.open[r.ProducerID] = append(c.open[r.ProducerID], Uncommitted{record, fetched})
		} else {
			c.commit(record)
		}
	}
	c.copyValues(keys)
}

// copyValues keeps the values of these keys from holding their whole response in memory.
func (c *contents) copyValues(keys map[string]string) {
	for key := range keys {
		g := c.groups[NameOf(key)]
		if g == nil {
			continue
		}
		if r, live := g.latest[key]; live {
			r.Value = bytes.Clone(r.Value)
			g.latest[key] = r
		}
	}
	for _, records := range c.open {
		for i, r := range records {
			if _, written := keys[r.Key]; written {
				records[i].Value = bytes.Clone(r.Value)
			}
		}
	}
}

// end applies a marker. It ends all that its producer has open, also an earlier transaction that the brokers have left hanging.
func (c *contents) end(marker *kgo.Record) {
	records := c.open[marker.ProducerID]
	delete(c.open, marker.ProducerID)
	if !commits(marker) {
		return
	}
	for _, r := range records {
		c.commit(r.Record)
	}
}

// commits reports whether a transaction marker is a commit rather than an abort.
func commits(marker *kgo.Record) bool {
	var key kmsg.ControlRecordKey
	return key.ReadFrom(marker.Key) == nil && key.Type == kmsg.ControlRecordKeyTypeCommit
}

// commit makes r the value of its key, unless that has a higher offset. As in compaction, the order of the commits does not matter.
func (c *contents) commit(r Record) {
	g := c.groupFor(r)
	if g.onlyCheckpoints() && !IsCheckpoint(r.Key) {
		return
	}
	if latest, ok := g.latest[r.Key]; ok && latest.Offset > r.Offset {
		return
	}
	if r.Value != nil {
		g.latest[r.Key] = r
		return
	}
	delete(g.latest, r.Key)
	// The tombstone is not kept, so it must also remove the earlier records that may still be committed.
	for producer, records := range c.open {
		c.open[producer] = slices.DeleteFunc(records, func(u Uncommitted) bool { return u.Key == r.Key && u.Offset < r.Offset })
	}
}

// groupFor returns the group of r, after it has counted r towards foreignBytes.
func (c *contents) groupFor(r Record) *group {
	name := NameOf(r.Key)
	g := c.groups[name]
	if g == nil {
		g = &group{latest: map[string]Record{}}
		c.groups[name] = g
	}
	if c.wanted[name] || g.onlyCheckpoints() {
		return g
	}
	g.written += len(r.Key) + len(r.Value)
	if g.onlyCheckpoints() {
		maps.DeleteFunc(g.latest, func(key string, _ Record) bool { return !IsCheckpoint(key) })
		g.latest = maps.Collect(maps.All(g.latest)) // a map never shrinks
	}
	return g
}

// of returns the records that answer Query.Key.
func (c *contents) of(base string) (committed []Record, open []Uncommitted) {
	prefix := base + "/"
	matches := func(key string) bool { return key == base || strings.HasPrefix(key, prefix) }
	if base == "" {
		matches = IsCheckpoint
	}
	for name, g := range c.groups {
		if base != "" && name != NameOf(base) {
			continue
		}
		for key, r := range g.latest {
			if matches(key) {
				committed = append(committed, r)
			}
		}
	}
	for _, records := range c.open {
		for _, r := range records {
			if matches(r.Key) {
				open = append(open, r)
			}
		}
	}
	return committed, open
}
