package decode

import "github.com/walferry/walferry/event"

// LSN is a position in the WAL.
//
// Deprecated: Use [event.LSN].
type LSN = event.LSN

// Position identifies an event in the WAL.
//
// Deprecated: Use [event.Position].
type Position = event.Position

// MaxPosition is the maximum length of a position as text.
//
// Deprecated: Use [event.MaxPosition].
const MaxPosition = event.MaxPosition

// ParsePosition parses the text of a position.
//
// Deprecated: Use [event.ParsePosition].
func ParsePosition(text string) (event.Position, error) { return event.ParsePosition(text) }

// ColumnNames returns the names of the columns of the row in wal.
//
// Deprecated: Use [Decoder.Attributes].
func (d *Decoder) ColumnNames(wal []byte) []string {
	names, _ := d.Attributes(wal)
	return names
}
