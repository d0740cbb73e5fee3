package decode

import "github.com/walferry/walferry/internal/lib/jsonscan"

// scan reads a complete JSON object in one pass, and makes m.values refer to its bytes. It takes only the usual case: a valid event, with no
// escapes in the names of its members. For anything else it returns false, and write has to read the content and say what is wrong.
func (m *members) scan(b []byte) bool {
	m.reset()
	i := jsonscan.SkipSpace(b, 0)
	for before := byte('{'); jsonscan.At(b, i) == before; before = ',' {
		name := jsonscan.SkipSpace(b, i+1)
		end, escaped := jsonscan.SkipString(b, name)
		if i = jsonscan.SkipSpace(b, end); escaped || jsonscan.At(b, i) != ':' {
			return false
		}
		column, start := m.columns.Index(string(b[name+1:end-1])), jsonscan.SkipSpace(b, i+1)
		if jsonscan.At(b, start) == '"' {
			end, escaped = jsonscan.SkipString(b, start)
		} else {
			end = jsonscan.SkipValue(b, start)
		}
		if end == jsonscan.Invalid || column >= 0 && !m.refer(column, b[start:end:end], escaped) {
			return false
		}
		i = jsonscan.SkipSpace(b, end)
	}
	return jsonscan.At(b, i) == '}' && jsonscan.SkipSpace(b, i+1) == len(b) && m.values[RolePayload] != nil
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
