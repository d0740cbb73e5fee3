package kafkastate

import (
	"crypto/sha256"
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// This file is the stored form of a dead letter in Kafka:
//
//   - The record's key is the position of the event.
//   - Its value is the event as Postgres has sent it.
//   - Its headers have everything else. A header without a value is left out.
//
// A later record with the same identity and headerClosed closes the letter. A
// letter that is too large for one record has several: see parts.go.

// The headers of a dead letter. In a record, each name follows headerPrefix.
const (
	headerPrefix = "walferry-"

	// These say which event the letter is.
	headerPosition = "position"
	headerDatabase = "database"
	headerSlot     = "slot"
	headerWhere    = "where" // its table, or the prefix of its logical message
	headerID       = "id"
	headerIDHash   = "id-sha256" // only if headerID is cut

	// These say why it has failed, and how to decode it again.
	headerKind      = "kind"
	headerReason    = "reason"
	headerCommitted = "committed"
	headerXID       = "xid"
	headerKeyHash   = "key-sha256"
	headerColumns   = "columns"
	headerTypes     = "types"

	headerClosed = "closed" // a state.Outcome
	headerPart   = "part"   // such as 2/3
)

// maxID limits headerID, in bytes. Any role can write an event whose id alone
// would exceed the size limit of the topic.
const maxID = 1 << 10

// parseLetter returns the dead letter that r belongs to, without its WAL.
//
// It never fails, so that one damaged record cannot hide the other letters. A
// header that is missing or cannot be read leaves its field empty. A retry then
// says why the letter stays open.
func parseLetter(r *kgo.Record) *state.Letter {
	l := &state.Letter{
		Database: header(r, headerDatabase),
		Where:    header(r, headerWhere),
		ID:       header(r, headerID),
		IDHash:   header(r, headerIDHash),
		KeyHash:  header(r, headerKeyHash),
		Kind:     route.Kind(header(r, headerKind)),
		Reason:   header(r, headerReason),
		Time:     r.Timestamp.UTC(),
	}
	// A purge writes a record again, and keeps its first time in a header.
	if added, err := time.Parse(time.RFC3339Nano, header(r, headerAdded)); err == nil {
		l.Time = added
	}
	xid, _ := strconv.ParseUint(header(r, headerXID), 10, 32)
	l.XID = uint32(xid)
	l.Position, _ = event.ParsePosition(string(r.Key))
	l.Committed, _ = time.Parse(time.RFC3339Nano, header(r, headerCommitted))
	_ = json.Unmarshal([]byte(header(r, headerColumns)), &l.Columns)
	_ = json.Unmarshal([]byte(header(r, headerTypes)), &l.Types)
	return l
}

// letterHash is the same for all records of one dead letter. Their key alone
// would not do, because a restored server uses positions again.
type letterHash [16]byte

func letterHashOf(r *kgo.Record) letterHash {
	id := header(r, headerID)
	identity := []string{
		header(r, headerDatabase),
		header(r, headerSlot),
		string(r.Key),
		header(r, headerWhere),
		id[:min(len(id), maxID)],
	}
	sum := sha256.Sum256([]byte(strings.Join(identity, "\x00")))
	return letterHash(sum[:])
}

// addHeader adds a header to r, unless value is empty.
func addHeader(r *kgo.Record, name, value string) {
	if value != "" {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: headerPrefix + name, Value: []byte(value)})
	}
}

// header returns the value of a header, or "" if r has none.
func header(r *kgo.Record, name string) string {
	value, _ := kafkaclient.Header(r, headerPrefix+name)
	return string(value)
}
