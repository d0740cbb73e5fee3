package decode

import (
	"errors"
	"strings"
	"time"

	"github.com/walferry/walferry/event"
)

// Saved is one event outside of a stream, with what the stream had said about it.
type Saved struct {
	Position  event.Position
	Committed time.Time
	Table     string   // of a row: schema.table
	Columns   []string // of a row, as Decoder.Attributes returns them
	Types     []Type   // one for each of Columns
	WAL       []byte   // a pgoutput message: an insert, or a logical message with one event
}

// ErrNoSource reports a saved row or logical message that is not an event.
var ErrNoSource = errors.New("the configuration does not have its table or its prefix")

// Decode returns the event, which shares the bytes of s.WAL. It fails with ErrNoSource, or as Decoder.Decode does. With a
// *ContractError, the event has the values that could be read.
func (s Saved) Decode(cfg Config) (*Event, error) {
	d := NewDecoder(cfg)
	d.open, d.txn = true, Transaction{Next: s.Position, Committed: s.Committed}
	r := reader{b: s.WAL}
	if r.uint8() == 'I' {
		schema, name, _ := strings.Cut(s.Table, ".")
		d.describe(r.uint32(), schema, name, s.Columns, s.Types)
	}
	switch c, err := d.Decode(s.WAL); {
	case err != nil:
		return d.Event(), err
	case c.Kind != Row && c.Kind != Message:
		return nil, ErrNoSource
	case d.More():
		return nil, r.malformed("it has more than one event")
	default:
		return &c.Event, nil
	}
}
