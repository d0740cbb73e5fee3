package debezium

import (
	"bytes"
	"encoding/json"
	"slices"
)

// PlainID returns an event's id from the header id, whichever converter has written that.
func PlainID(header []byte) string {
	var wrapped struct{ Payload json.RawMessage }
	if json.Unmarshal(header, &wrapped) == nil && wrapped.Payload != nil {
		header = wrapped.Payload
	}
	id := string(header)
	_ = json.Unmarshal(header, &id) // changes id only if it is a JSON string
	return id
}

// SortFields sorts the members of the objects in the arrays of a JSON object, and the fields in their schemas. It also removes "optional"
// from the schemas of inner objects, and changes no other byte. In an expanded payload, both vary from one start of Debezium to the next.
func SortFields(b []byte) []byte {
	if !bytes.HasPrefix(b, []byte("{")) || !bytes.Contains(b, []byte("[")) || !json.Valid(b) {
		return b
	}
	sorted, rest := sortContainer(b, 1, false, false)
	return append(sorted, rest...)
}

// sortContainer does the work of SortFields for the valid array or object at the start of b, and returns what follows it.
func sortContainer(b []byte, depth int, inArray, fields bool) (sorted, rest []byte) {
	const structSchema = `"type":"struct"`
	if depth > 64 { // each level copies its content, so deeper ones stay as they are
		var raw json.RawMessage
		_ = json.NewDecoder(bytes.NewReader(b)).Decode(&raw) // it is valid
		return raw, b[len(raw):]
	}
	open, items := b[0], [][]byte{nil}
	for b = b[1:]; b[0] != ']' && b[0] != '}'; {
		item, n := &items[len(items)-1], 1
		switch b[0] {
		case ',':
			items, b = append(items, nil), b[1:]
			continue
		case '[', '{':
			sorted, b = sortContainer(b, depth+1, inArray || open == '[', string(*item) == `"fields":` && string(items[0]) == structSchema)
			*item = append(*item, sorted...)
			continue
		case '"':
			for ; b[n] != '"'; n++ {
				if b[n] == '\\' {
					n++
				}
			}
			n++
		}
		*item, b = append(*item, b[:n]...), b[n:]
	}
	if inArray && string(items[0]) == structSchema {
		items = slices.DeleteFunc(items, func(item []byte) bool { return bytes.HasPrefix(item, []byte(`"optional":`)) })
	}
	if inArray && (open == '{' || fields) {
		slices.SortFunc(items, bytes.Compare)
	}
	return slices.Concat([]byte{open}, bytes.Join(items, []byte(",")), b[:1]), b[1:]
}
