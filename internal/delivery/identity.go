package delivery

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"math"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/format"
	"github.com/walferry/walferry/internal/route/schema"
)

// Digest is a hash. The probability of a collision among 10^9 of them is 10^-21.
type Digest [16]byte

// DigestOf hashes parts with their lengths. A nil part differs from an empty one.
func DigestOf(parts ...[]byte) Digest {
	h := sha256.New()
	var buffer [sha256.Size]byte
	for _, part := range parts {
		length := uint64(len(part))
		if part == nil {
			length = math.MaxUint64
		}
		h.Write(binary.BigEndian.AppendUint64(buffer[:0], length))
		h.Write(part)
	}
	return Digest(h.Sum(buffer[:0]))
}

// Namer tells which event a message or a record is. An event is one write, and an id alone does not name it: two tables
// may count their ids alike, and a row may be deleted and written again. So the content is part of the identity. Evidence
// does the same for dead letters.
type Namer struct {
	database string
	sources  []*config.Routing
	routes   []route.Source
	volatile map[string]volatileParts // by topic

	// tables has the result of Table for each value of event.HeaderTable that the database has now.
	tables map[string]uint16
	// elsewhere has the names of the file's entries for other databases.
	elsewhere map[string]bool
}

// NewNamer returns the Namer for the events of a database. It is not safe for concurrent use.
func NewNamer(db database.DB) *Namer {
	n := &Namer{
		database:  db.Database.Name,
		sources:   db.Database.Sources(),
		routes:    db.RouteConfig().Sources,
		volatile:  map[string]volatileParts{},
		tables:    map[string]uint16{},
		elsewhere: map[string]bool{},
	}
	for i, t := range db.Database.Outbox {
		n.tables[n.database+"/"+t.Table] = TableOfSource(i)
	}

	for _, entry := range db.Entries {
		n.elsewhere[entry.Name] = true
	}
	delete(n.elsewhere, n.database)
	for _, entry := range db.Neighbours() {
		delete(n.elsewhere, entry.Name)
	}
	return n
}

// AnyTable is the Table of a record that may be from any table.
const AnyTable = 0

// TableOfSource returns the Table of the records that name an entry of Database.Outbox.
func TableOfSource(source int) uint16 { return uint16(source + 1) }

// Table tells which of several tables with the same event a record is from. It is AnyTable unless the record
// names a table that the database has, because that table may have been renamed.
func (n *Namer) Table(m *route.Message) uint16 {
	name, _ := m.Header(event.HeaderTable)
	return n.tables[string(name)]
}

// Identity returns what a row's message and each of its records have in common.
func (n *Namer) Identity(m *route.Message) Digest {
	return DigestOf([]byte(m.Topic), m.Key, m.ID(), n.Value(m))
}

// Named returns the part of a message's identity that depends neither on its format nor on a claim check. Other events
// may share it.
func Named(m *route.Message) Digest { return DigestOf([]byte(m.Topic), m.Key, m.ID()) }

// Ours reports whether a record can be an event of the database.
func (n *Namer) Ours(m *route.Message) bool {
	_, hasID := m.Header(event.HeaderID)
	database, named := m.Header(event.HeaderDatabase)
	table, _ := m.Header(event.HeaderTable)
	entry, _, _ := bytes.Cut(table, []byte("/"))

	namesOtherDatabase := named && string(database) != n.database
	namesOtherTenant := n.elsewhere[string(entry)]
	return hasID && !namesOtherDatabase && !namesOtherTenant
}

// Value returns the part of a message's value that its row determines.
func (n *Namer) Value(m *route.Message) []byte {
	parts, ok := n.volatile[m.Topic]
	if !ok {
		parts = n.volatileIn(m.Topic)
		if len(n.volatile) < tally.MaxTopics {
			n.volatile[m.Topic] = parts
		}
	}
	return parts.strip(m.Value)
}

// volatileParts says which parts of a topic's values are not compared, because a row does not determine them. A row may
// have no commit time, and its schema may have had another ID when it was published.
type volatileParts struct {
	envelopeTime, cloudEventTime, frame bool
	protobuf                            bool // the frame has message indexes
}

// volatileIn returns the volatile parts of all sources that may publish to the topic. A record does not say which
// source it is from.
func (n *Namer) volatileIn(topic string) (parts volatileParts) {
	for i, r := range n.sources {
		if !route.Allows(n.routes[i].Patterns(), topic) {
			continue
		}
		parts.envelopeTime = parts.envelopeTime || r.Format == config.Envelope
		parts.cloudEventTime = parts.cloudEventTime || r.Format == config.CloudEventsStructured
		if r.Schema.Type != "" && !r.Schema.Framed {
			parts.frame = true
			parts.protobuf = parts.protobuf || r.Schema.IsProtobuf()
		}
	}
	return parts
}

// strip returns value without the volatile parts.
func (v volatileParts) strip(value []byte) []byte {
	if v.envelopeTime {
		value = format.WithoutTime(value, format.EnvelopeTime)
	}
	if v.cloudEventTime {
		value = format.WithoutTime(value, format.CloudEventTime)
	}
	if v.frame {
		value = value[max(schema.FrameLength(value, false), schema.FrameLength(value, v.protobuf)):]
	}
	return value
}

// OfRow returns what a row has in common with itself in the WAL: its table and id, and its content. Of each value, only
// limit bytes count, because the decoder may have cut the rest.
func OfRow(ev *decode.Event, limit int) (id, content Digest) {
	cut := func(value []byte) []byte { return value[:min(len(value), limit)] }
	return DigestOf([]byte(ev.Layout.Schema), []byte(ev.Layout.Table), cut(ev.ID)), DigestOf(cut(ev.AggregateType), cut(ev.AggregateID), cut(ev.Payload))
}
