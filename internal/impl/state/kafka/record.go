package kafka

import (
	"crypto/sha256"
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/lib/kafka"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/route"
)

// maxID is the maximum size in bytes of a dead letter's event ID header. Any role can write an ID that would exceed the topic's size limit.
const maxID = 1 << 10

// record returns the Kafka record of l. It shares the bytes of l.WAL.
func (q Letters) record(l *state.Letter) *kgo.Record {
	r := q.identity(l)
	r.Value = l.WAL
	add(r, "kind", string(l.Kind))
	add(r, "reason", l.Reason)
	add(r, "committed", l.Committed.UTC().Format(time.RFC3339Nano))
	add(r, "xid", strconv.FormatUint(uint64(l.XID), 10))
	add(r, "key-sha256", l.KeyHash)
	if l.Columns != nil {
		columns, _ := json.Marshal(l.Columns) // marshaling strings and numbers cannot fail
		types, _ := json.Marshal(l.Types)
		add(r, "columns", string(columns))
		add(r, "types", string(types))
	}
	return r
}

// tombstone returns the record that closes l.
func (q Letters) tombstone(l *state.Letter, how state.Outcome) *kgo.Record {
	r := q.identity(l)
	add(r, "closed", string(how))
	return r
}

// identity returns a record with the key and the headers that say which event l is.
func (q Letters) identity(l *state.Letter) *kgo.Record {
	r := &kgo.Record{Topic: q.Topic, Key: l.Position.AppendText(nil)}
	add(r, "position", string(r.Key))
	add(r, "database", q.Database)
	add(r, "slot", q.Slot)
	add(r, "where", l.Where)
	id, hash := l.ID, l.IDHash
	if len(id) > maxID {
		id, hash = id[:maxID], state.Hash([]byte(id))
	}
	add(r, "id-sha256", hash)
	add(r, "id", id)
	return r
}

func add(r *kgo.Record, name, value string) {
	if value != "" {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: "walferry-" + name, Value: []byte(value)})
	}
}

func header(r *kgo.Record, name string) string {
	value, _ := kafka.Header(r, "walferry-"+name)
	return string(value)
}

// name is the same for all records of a dead letter. The position alone is not enough: a restored server uses positions again.
type name [16]byte

func nameOf(r *kgo.Record) name {
	id := header(r, "id")
	parts := []string{header(r, "database"), header(r, "slot"), string(r.Key), header(r, "where"), id[:min(len(id), maxID)]}
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return name(sum[:])
}

// parse returns the dead letter that r is a part of, without WAL. A header that is missing or cannot be read leaves its field empty, and a
// retry then says why the letter stays open.
func parse(r *kgo.Record) *state.Letter {
	xid, _ := strconv.ParseUint(header(r, "xid"), 10, 32)
	l := &state.Letter{
		XID: uint32(xid), Where: header(r, "where"), ID: header(r, "id"), IDHash: header(r, "id-sha256"), KeyHash: header(r, "key-sha256"),
		Kind: route.Kind(header(r, "kind")), Reason: header(r, "reason"), Database: header(r, "database"), Time: r.Timestamp.UTC(),
	}
	if added, err := time.Parse(time.RFC3339Nano, header(r, headerAdded)); err == nil {
		l.Time = added
	}
	l.Position, _ = event.ParsePosition(string(r.Key))
	l.Committed, _ = time.Parse(time.RFC3339Nano, header(r, "committed"))
	_ = json.Unmarshal([]byte(header(r, "columns")), &l.Columns)
	_ = json.Unmarshal([]byte(header(r, "types")), &l.Types)
	return l
}

// parts joins the records of dead letters that were split.
type parts map[name]*joined

type joined struct {
	wal       []byte
	n         int
	oversized bool // wal has only the first part
}

// add takes the next record of a dead letter, and reports whether that completes the letter. It does not join parts that exceed the limit.
func (p parts) add(of name, r *kgo.Record, limit state.ReadLimit) (_ joined, complete bool) {
	number, all, split := strings.Cut(header(r, "part"), "/")
	if !split {
		return joined{wal: r.Value}, true
	}
	if number == "1" || p[of] == nil { // a crash may have left the first parts of an earlier attempt
		count, _ := strconv.Atoi(all)                                          // without a number, the letter is never complete
		p[of] = &joined{oversized: limit.Exceeded((count - 1) * len(r.Value))} // only the last part is shorter
	}
	b := p[of]
	b.n++
	if b.n == 1 || !b.oversized {
		b.wal = append(b.wal, r.Value...)
	}
	if number != all {
		return joined{}, false
	}
	delete(p, of)
	return *b, strconv.Itoa(b.n) == all
}
