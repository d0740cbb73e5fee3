package jsonscan

import (
	"bytes"
	"encoding/json"
	"slices"
	"unicode/utf8"
)

// Member is a member of an object. Name has no escapes, and Value is JSON.
type Member struct{ Name, Value []byte }

// Valid is json.Valid.
func Valid(b []byte) bool {
	return SkipSpace(b, SkipValue(b, SkipSpace(b, 0))) == len(b) || json.Valid(b)
}

// Members returns what json.Unmarshal puts into a map, in the order of the names. It uses the capacity of room, and the bytes of object.
func Members(room []Member, object []byte) (members []Member, ok bool) {
	if members, ok = usual(room[:0], object); !ok {
		var all map[string]json.RawMessage
		members = members[:0]
		if json.Unmarshal(object, &all) != nil {
			return nil, false
		}
		for name, value := range all {
			members = append(members, Member{[]byte(name), value})
		}
	}
	slices.Reverse(members) // of two with one name, the later one stays
	slices.SortStableFunc(members, func(a, b Member) int { return bytes.Compare(a.Name, b.Name) })
	return slices.CompactFunc(members, func(a, b Member) bool { return bytes.Equal(a.Name, b.Name) }), true
}

// IsEmptyMap reports whether value is what applications write in place of {}: an empty text, also as JSON, or an empty array, as PHP does.
func IsEmptyMap(value []byte) bool {
	switch string(bytes.TrimSpace(value)) {
	case "", `""`, "[]":
		return true
	}
	return false
}

// usual appends the members of an object, if there are a few and their names have no escapes.
func usual(members []Member, b []byte) (_ []Member, ok bool) {
	const few = 100 // repeated names take memory until they are sorted out
	i := SkipSpace(b, 0)
	for before := byte('{'); At(b, i) == before; before = ',' {
		name := SkipSpace(b, i+1)
		nameEnd, escaped := SkipString(b, name)
		colon := SkipSpace(b, nameEnd)
		start := SkipSpace(b, colon+1)
		end := SkipValue(b, start)
		if escaped || At(b, colon) != ':' || end == Invalid || len(members) == few {
			return members, false
		}
		members, i = append(members, Member{b[name+1 : nameEnd-1], b[start:end:end]}), SkipSpace(b, end)
	}
	return members, len(members) > 0 && At(b, i) == '}' && SkipSpace(b, i+1) == len(b)
}

// Text returns the text of a valid JSON string, as json.Unmarshal does. It makes a copy only if it must.
func Text(value []byte) []byte {
	if bytes.IndexByte(value, '\\') < 0 && utf8.Valid(value) {
		return value[1 : len(value)-1]
	}
	var text string
	_ = json.Unmarshal(value, &text) // it is valid
	return []byte(text)
}
