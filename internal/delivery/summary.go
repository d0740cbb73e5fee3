package delivery

import (
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/state"
)

// Stub returns what is kept of the event of a closed letter: see state.Letter.Stub. Its summary tells the letter's row
// from a later one with the same id. It has the shape and the digest of the standard columns, whose order does not
// depend on the configuration. It is stored, so it must not change.
func (o *Opener) Stub(l *state.Letter) []byte {
	if l.IsPurged() { // a store may ask again if another purge has just moved the stub
		return slices.Clone(l.WAL)
	}
	for ev := range o.Events(l) { //nolint:errcheck // an event that is broken counts too
		if ev != nil && ev.Layout.Table != "" {
			shape := shapeOf(ev)[:decode.StandardRoles]
			content := contentOf(shape, ev)
			return l.Stub(slices.Concat(shape, content[:]))
		}
	}
	return l.Stub(nil)
}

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
