package outbox

import "encoding/binary"

// messageSize is how large a logical message with several events may grow. walferry holds it in memory, and accepts up to 4 MiB.
const messageSize = 1 << 20

// messages returns the arguments of pg_logical_emit_message for each of the logical messages that the rows need: prefix and content.
//
// The content is an array with a row for each event, as Postgres' array_send would write it. It is sent as bytes, because Postgres would
// convert text to the encoding of the database, and walferry reads UTF-8.
func (w *Writer) messages(rows [][]any) (messages [][]any) {
	const textOID, byteaOID, standard = 25, 17, 5
	element := uint32(textOID)
	if w.cfg.Binary {
		element = byteaOID
	}
	for len(rows) > 0 {
		n, size := w.nextMessage(rows)
		b := make([]byte, 0, size)
		// The header: dimensions, whether there may be a NULL, the elements' type, and for each dimension its length and lower bound.
		for _, field := range []uint32{2, 1, element, uint32(n), 1, uint32(standard + 2*len(w.cfg.Headers)), 1} {
			b = binary.BigEndian.AppendUint32(b, field)
		}
		for _, row := range rows[:n] {
			for i, value := range row {
				if i >= standard {
					b = appendElement(b, w.columns[i])
				}
				b = appendElement(b, value)
			}
		}
		messages, rows = append(messages, []any{w.cfg.MessagePrefix, b}), rows[n:]
	}
	return messages
}

// nextMessage returns how many of the rows fit into one message, at least one, and its size.
func (w *Writer) nextMessage(rows [][]any) (n, size int) {
	const header, length = 28, 4
	size = header
	for n, row := range rows {
		grown := size
		for _, name := range w.cfg.Headers {
			grown += length + len(name)
		}
		for _, value := range row {
			text, _ := value.(string)
			payload, _ := value.([]byte)
			grown += length + len(text) + len(payload)
		}
		if n > 0 && grown > messageSize {
			return n, size
		}
		size = grown
	}
	return len(rows), size
}

// appendElement appends the length of a value and its bytes. NULL has the length -1.
func appendElement(b []byte, value any) []byte {
	switch value := value.(type) {
	case string:
		return append(binary.BigEndian.AppendUint32(b, uint32(len(value))), value...)
	case []byte:
		return append(binary.BigEndian.AppendUint32(b, uint32(len(value))), value...)
	}
	return append(b, 0xff, 0xff, 0xff, 0xff)
}
