package delivery

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"hash/maphash"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Key identifies the events that must stay in order. The zero Key is that of events without an order.
type Key struct {
	aggregate Digest // the beginning of the SHA-256 of the aggregate ID
	topic     uint64 // a hash; 0 if the event has no valid topic, and the Key then stands for its aggregate ID in all topics
}

// KeyOf returns the Key of an event.
func KeyOf(router *route.Router, ev *decode.Event) Key {
	key := keyInAll(ev.AggregateID)
	if key == (Key{}) {
		return key
	}
	if topic, err := router.Topic(ev); err == nil {
		sum := sha256.Sum256([]byte(topic))
		key.topic = binary.BigEndian.Uint64(sum[:])
	}
	return key
}

func keyInAll(aggregateID []byte) Key {
	if aggregateID == nil {
		return Key{}
	}
	sum := sha256.Sum256(aggregateID)
	return Key{aggregate: Digest(sum[:])}
}

// ParkedKeys holds the keys that have an open dead letter, each with the event from which on it is parked.
type ParkedKeys map[Key]Since

// MaxParked is the maximum number of parked keys of a database.
const MaxParked = 100_000

// Since is the place of an event among those of its key. The zero Since is before all events.
type Since struct {
	// timeline, commit and index are the event's position. commit is 0 if the event was read from its table.
	timeline uint32
	commit   event.LSN
	index    uint64
	// xid is the event's transaction, or 0 if that is not known.
	xid uint32
	// time is the time of the commit or a later time, in Unix microseconds.
	time int64
	// table and id are hashes by which the WAL's copy of a row is recognized. table is 0 if the row cannot be
	// recognized, or once the WAL has sent it.
	table, id uint64

	// former is true for a dead letter of a server that another has replaced. Only id is known then.
	former bool
}

// SinceEvent returns the place of ev.
func SinceEvent(ev *decode.Event) Since {
	at := ev.Position
	s := Since{
		timeline: at.Timeline,
		xid:      ev.XID,
		commit:   at.CommitLSN,
		index:    at.Index,
		time:     ev.Committed.UnixMicro(),
	}
	if ev.Layout != nil {
		s.table = maphash.String(seed, ev.Layout.Schema+"."+ev.Layout.Table)
		s.id = maphash.Bytes(seed, ev.ID)
	}
	return s
}

// sinceLetter returns the place of a dead letter's first event.
func sinceLetter(l *state.Letter) Since {
	if l.Position.IsRowName() {
		return Since{}
	}

	s := SinceEvent(&decode.Event{Position: l.Position, XID: l.XID, Committed: l.Time})
	if l.IDHash == "" { // else ID is shortened
		s.table = maphash.String(seed, l.Where)
		s.id = maphash.String(seed, l.ID)
	}
	return s
}

// sinceFormerLetter is sinceLetter after a move. The letter's LSN and transaction ID mean nothing on the new server.
func sinceFormerLetter(l *state.Letter) Since {
	return Since{former: true, id: sinceLetter(l).id}
}

var seed = maphash.MakeSeed()

// IsBefore reports whether s is known to be before a position in the WAL.
func (s Since) IsBefore(at event.Position) bool {
	return s.before(Since{timeline: at.Timeline, commit: at.CommitLSN, index: at.Index})
}

// before reports whether s is known to be before other: by the WAL or, if one of them was read from its table, by
// transaction ID.
func (s Since) before(other Since) bool {
	switch {
	case other == Since{}:
		return false
	case s == Since{}:
		return true
	case s.former != other.former:
		return s.former
	case s.commit != 0 && other.commit != 0:
		return cmp.Or(cmp.Compare(s.timeline, other.timeline), cmp.Compare(s.commit, other.commit), cmp.Compare(s.index, other.index)) < 0
	case s.commit != 0 && s.time > other.time: // it has committed after the other's row was read
		return false
	}
	return s.xid != 0 && other.xid != 0 && int32(s.xid-other.xid) < 0
}

// Add parks the events of a key, from one on.
func (p ParkedKeys) Add(key Key, from Since) {
	if key != (Key{}) && !p.has(key, from) {
		p[key] = from
	}
}

// Has reports whether an event of that key has to wait for a dead letter. Call it for the events of a transaction in
// their order.
func (p ParkedKeys) Has(key Key, at Since) bool {
	// Both calls must run, because has notes when the WAL has sent the row of a letter.
	inTopic := p.has(key, at)
	inAll := p.has(Key{aggregate: key.aggregate}, at)
	return inTopic || inAll
}

func (p ParkedKeys) has(key Key, at Since) bool {
	from, ok := p[key]
	// A slot that recover has kept sends the transaction of a dead letter's row again. What it sends before that row is
	// earlier.
	awaitsRow := from.commit == 0 && from.table != 0
	mayBeThatRow := at.commit != 0 && at.xid == from.xid && at.table == from.table
	if awaitsRow && mayBeThatRow {
		if from.id != at.id {
			return false
		}
		from.table = 0
		p[key] = from
	}
	return ok && !at.before(from)
}

// Postpone frees the events of the transaction in which a key was parked, or all if that was on a former server. row has
// an open dead letter. The caller will meet that row again, and park the key there.
func (p ParkedKeys) Postpone(key Key, row *decode.Event) {
	from, isParked := p[key]
	switch {
	case !isParked:
	case from.former && from.id == maphash.Bytes(seed, row.ID):
		delete(p, key)
	case !from.former && from.xid == row.XID:
		from.xid++
		from.table = 0
		p[key] = from
	}
}

// DoubtRows parks a key for all events if its dead letter was made from a row. A rewrite may have given that row a
// later transaction ID than events that follow it. It does nothing unless each of the tables has an order column, by
// which a retry finds the order again.
func (p ParkedKeys) DoubtRows(tables []table.Query) {
	if slices.ContainsFunc(tables, func(q table.Query) bool { return q.OrderColumn == "" }) {
		return
	}
	for key, from := range p {
		if from.commit == 0 {
			p[key] = Since{}
		}
	}
}

// Passed parks each key for all events, because the caller publishes only events that follow the dead letters.
func (p ParkedKeys) Passed() {
	for key := range p {
		p[key] = Since{}
	}
}
