package decode

import (
	"cmp"
	"errors"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/event"
)

// Saved is one event outside of a stream, with what the stream had said about it.
type Saved struct {
	Position  event.Position
	XID       uint32
	Committed time.Time
	Table     string   // of a row: schema.table
	Columns   []string // of a row, as Decoder.Attributes returns them
	Types     []Type   // one for each of Columns
	WAL       []byte   // a pgoutput message: an insert, or a logical message
}

// ErrNoSource reports a saved row or logical message that is not an event.
var ErrNoSource = errors.New("the configuration does not have its table or its prefix")

// DecodeSaved returns the event of s, which is valid until the next call. It fails with ErrNoSource, or as Decode does. With a *ContractError,
// the event has the values that could be read. Do not use d for a stream too.
func (d *Decoder) DecodeSaved(s Saved) (*Event, error) {
	d.restore(s)
	switch c, err := d.Decode(s.WAL); {
	case err != nil:
		return d.Event(), err
	case c.Kind != Row && c.Kind != Message:
		return nil, ErrNoSource
	case d.More():
		return nil, (&reader{b: s.WAL}).malformed("it has more than one event")
	default:
		return &c.Event, nil
	}
}

// EachSaved is DecodeSaved for a message with any number of events, and of any size. A saved row may be older than a column that the
// configuration names. That column is NULL, unless it is the id, the aggregate type, the aggregate ID or the payload. With an error other
// than a *ContractError, the event is nil. Use d for nothing else.
func (d *Decoder) EachSaved(s Saved) iter.Seq2[*Event, error] {
	return func(yield func(*Event, error) bool) {
		d.saved = true
		d.restore(s)
		for more := true; more; more = d.More() {
			c, err := d.Decode(s.WAL)
			if err == nil && c.Kind != Row && c.Kind != Message {
				err = ErrNoSource
			}
			if _, partly := errors.AsType[*ContractError](err); err != nil && !partly {
				yield(nil, err)
				return
			}
			if !yield(d.Event(), err) {
				return
			}
		}
	}
}

// restore puts d where the stream was before the message of s.
func (d *Decoder) restore(s Saved) {
	d.open, d.txn, d.array = true, Transaction{Next: s.Position, XID: s.XID, Committed: s.Committed}, array{}
	r := reader{b: s.WAL}
	if r.uint8() == 'I' {
		oid := r.uint32()
		rel := cmp.Or(d.relations[oid], otherTable)
		// If nothing has changed, the Layout stays the same, because steps of the router may ask a server for each new one.
		if rel.source < 0 || rel.layout.Schema+"."+rel.layout.Table != s.Table || !slices.Equal(rel.names, s.Columns) || !slices.Equal(rel.types, s.Types) {
			schema, name, _ := strings.Cut(s.Table, ".")
			d.describe(oid, schema, name, s.Columns, s.Types)
		}
	}
}
