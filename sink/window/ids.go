package window

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
)

// IDs makes the ids by which the other side drops duplicates. Released ids must not change, or an upgrade would cause duplicates.
// It is not safe for concurrent use.
type IDs struct {
	database []byte
	replay   []byte // the id of the replay that the sink belongs to, or nil
	scope    []byte // of OfWrite
	sources  []route.Source
	scratch  []byte
}

// NewIDs returns the IDs of a sink for a database.
func NewIDs(database string, cfg broker.Config) *IDs {
	ids := &IDs{database: []byte(database), scope: []byte(database), sources: cfg.Route.Sources}
	if !cfg.Resumes {
		ids.scope = []byte(rand.Text())
	}
	for _, h := range cfg.Route.Headers {
		if h.Key == event.HeaderReplay && !cfg.Retrying { // a dead letter may have arrived, although its answer has not
			ids.replay = h.Value
		}
	}
	return ids
}

// OfWrite returns the id for a broker that drops duplicates itself: 24 characters of URL-safe base64, which are valid until the next call.
//
// The id is the same only for the same write of the same event to the same topic, within one scope. The scope of a bridge is its database,
// so that it lasts over a crash. Any other sink has a scope of its own, because a command repeats events on purpose. A restored server uses positions
// again, but at other times. An event without a position is told by its table, its transaction and its content.
func (ids *IDs) OfWrite(ref *route.EventRef, ev *decode.Event) []byte {
	b := appendParts(ids.scratch[:0], ids.scope, []byte(ref.Topic), ev.ID, ev.AggregateID)
	b = binary.BigEndian.AppendUint64(b, uint64(ev.Committed.UnixMicro()))
	b = ev.Position.AppendText(binary.BigEndian.AppendUint32(b, ev.XID))
	if !ev.Position.InWAL() || ev.Committed.IsZero() {
		content := sha256.Sum256(ev.Payload)
		b = appendParts(b, content[:], ev.Type, []byte(ref.Table))
	}
	sum := sha256.Sum256(b)
	ids.scratch = base64.RawURLEncoding.AppendEncode(b[:0], sum[:18])
	return ids.scratch
}

// OfEvent returns the id for a receiver that remembers what it has handled. It has no position, so it is the same if a repair reads the row
// from its table. It has the content, because the ids of an outbox need not be unique. Only a replay changes it.
//
// It has the table only for a serial id of a tenant who shares the topic with others. Otherwise the database and the topic tell tenants apart.
func (ids *IDs) OfEvent(m *route.Message, ref *route.EventRef, ev *decode.Event) string {
	parts := append(make([][]byte, 0, 8), ids.database, ids.replay, []byte(ref.Topic), ev.ID, ev.AggregateID, ev.Type, ev.Payload)
	if table, isNamed := m.Header(event.HeaderTable); isNamed && ids.sources[ref.Source].SharesTopics {
		parts = append(parts, table)
	}
	return Digest(parts...)
}

// Digest returns a hash of parts in 32 hexadecimal digits.
func Digest(parts ...[]byte) string {
	h := sha256.New()
	for _, part := range parts {
		h.Write(binary.BigEndian.AppendUint32(nil, uint32(len(part))))
		h.Write(part)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

func appendParts(b []byte, parts ...[]byte) []byte {
	for _, part := range parts {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(part))), part...)
	}
	return b
}
