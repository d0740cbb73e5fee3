package delivery

import (
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/state"
)

// summaryOf returns what Opener.Stub has kept of a row. For any other letter, it returns the shape and the content of
// no columns.
func summaryOf(l *state.Letter) (shape []byte, content Digest) {
	summary := l.Summary()
	if len(summary) != decode.StandardRoles+len(content) {
		return nil, contentOf(nil, nil)
	}
	return slices.Clone(summary[:decode.StandardRoles]), Digest(summary[decode.StandardRoles:])
}

// shapeOf says which of the configured columns an event has: a byte for each, 1 or 0.
func shapeOf(ev *decode.Event) []byte {
	shape := make([]byte, len(ev.Layout.Columns))
	for i := range ev.Layout.Columns {
		if ev.Layout.Columns.Needed(i) && ev.Layout.Written(i) { // the table may lose any other
			shape[i] = 1
		}
	}
	return shape
}

// contentOf returns the digest of the columns of an event that are in a shape.
func contentOf(shape []byte, ev *decode.Event) Digest {
	var parts [][]byte
	for i, has := range shape {
		if has == 1 && i < len(ev.Layout.Columns) {
			value := ev.Value(i)
			if i == decode.RolePayload {
				value = canonicalPayload(value)
			}
			parts = append(parts, value)
		}
	}
	return DigestOf(parts...)
}
