package decode

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"unicode/utf8"
)

// scan reads a complete JSON object in one pass, and makes m.values refer to its bytes. It takes only the usual case: a valid event, with no
// escapes in the names of its members. For anything else it returns false, and write has to read the content and say what is wrong.
func (m *members) scan(b []byte) bool {
	m.reset()
	i := skipSpace(b, 0)
	for before := byte('{'); at(b, i) == before; before = ',' {
		name := skipSpace(b, i+1)
		end, escaped := skipString(b, name)
		if i = skipSpace(b, end); escaped || at(b, i) != ':' {
			return false
		}
		column, start := m.columns.Index(string(b[name+1:end-1])), skipSpace(b, i+1)
		if at(b, start) == '"' {
			end, escaped = skipString(b, start)
		} else {
			end = skipValue(b, start, maxScanDepth)
		}
		if end == invalid || column >= 0 && !m.refer(column, b[start:end:end], escaped) {
			return false
		}
		i = skipSpace(b, end)
	}
	return at(b, i) == '}' && skipSpace(b, i+1) == len(b) && m.values[RolePayload] != nil
}

// refer makes a JSON value that of column i, and copies only a string with escapes. It returns false if the value does not suit the column.
func (m *members) refer(i int, value []byte, escaped bool) bool {
	m.values[i], m.types[i] = value, Type{JSONOID, -1}
	switch first := value[0]; {
	case escaped:
		m.index, m.grammar.state = i, m.grammar.text(inComma)
		m.begin(first, true)
		m.text(value[1:])
		m.end()
		return m.reason == ""
	case first == '"':
		m.values[i], m.types[i].OID = value[1:len(value)-1], TextOID
	case i == RolePayload:
	case first == 'n':
		m.values[i] = nil
	case first == '{' || first == '[':
		return i >= StandardRoles
	}
	return true
}

// The skip functions return the offset after what begins at b[i], or invalid. That is beyond any content, so later calls return it too.
const (
	invalid      = 1<<31 - 2
	maxScanDepth = 64
)

// at returns b[i], or 0 beyond the end.
func at(b []byte, i int) byte {
	if uint(i) < uint(len(b)) {
		return b[i]
	}
	return 0
}

func skipSpace(b []byte, i int) int {
	for i < len(b) && b[i] <= ' ' && (b[i] == ' ' || b[i] == '\n' || b[i] == '\t' || b[i] == '\r') {
		i++
	}
	return i
}

// skipValue takes objects and arrays that are nested up to depth times.
func skipValue(b []byte, i, depth int) int {
	switch c := at(b, i); {
	case c == '"':
		i, _ = skipString(b, i)
		return i
	case (c == '{' || c == '[') && depth > 0:
		closing := c + '}' - '{' // ] is as far from [
		if first := skipSpace(b, i+1); at(b, first) == closing {
			return first + 1
		}
		for before := c; at(b, i) == before; before = ',' {
			if c == '{' {
				i, _ = skipString(b, skipSpace(b, i+1))
				if i = skipSpace(b, i); at(b, i) != ':' {
					return invalid
				}
			}
			i = skipSpace(b, skipValue(b, skipSpace(b, i+1), depth-1))
		}
		if at(b, i) == closing {
			return i + 1
		}
	case words[c] != "":
		if end := i + 1 + len(words[c]); end <= len(b) && string(b[i+1:end]) == words[c] {
			return end
		}
	case c == '-' || '0' <= c && c <= '9':
		var g grammar
		for g.state, i = g.value(c), i+1; g.state != inError; i++ {
			if !g.number(at(b, i)) {
				return i
			}
		}
	}
	return invalid
}

// skipString also checks the encoding. Outside of strings, JSON is ASCII.
func skipString(b []byte, i int) (end int, escaped bool) {
	if at(b, i) != '"' {
		return invalid, false
	}
	for i++; ; {
		i = skipASCII(b, i)
		switch c := at(b, i); {
		case c == '"':
			return i + 1, escaped
		case c == '\\' && escapes[at(b, i+1)] != 0:
			i, escaped = i+2, true
		case c == '\\' && at(b, i+1) == 'u' && i+6 <= len(b) && len(bytes.TrimLeft(b[i+2:i+6], "0123456789abcdefABCDEF")) == 0:
			i, escaped = i+6, true
		case c < ' ' || c == '\\':
			return invalid, false
		default:
			r, size := utf8.DecodeRune(b[i:])
			if i += size; r == utf8.RuneError && size == 1 {
				return invalid, false
			}
		}
	}
}

// skipASCII skips ASCII that needs no escape in a JSON string, eight bytes at a time. It does not look at the last few bytes of b.
func skipASCII(b []byte, i int) int {
	const each = 0x0101010101010101
	for ; i+8 <= len(b); i += 8 {
		// A subtraction sets the top bit of a byte that was less than the subtrahend. Its borrow changes only later bytes.
		w := binary.LittleEndian.Uint64(b[i:])
		if found := (w | (w - each*' ') | (w ^ each*'"' - each) | (w ^ each*'\\' - each)) & (each * 0x80); found != 0 {
			return i + bits.TrailingZeros64(found)/8
		}
	}
	return i
}
