package decode

import (
	"math"

	"github.com/walferry/walferry/internal/lib/jsondepth"
	"github.com/walferry/walferry/internal/lib/jsonscan"
)

// members parses the JSON object of a logical message, which may arrive in parts. If a name occurs twice, the last value wins, as in jsonb,
// but both values must be valid.
type members struct {
	columns     Columns
	completeIDs bool // the limit does not apply to the event ID
	limit       int  // bytes to keep of each value
	grammar     grammar
	encoding    encoding
	object      bool     // the top-level JSON value is an object
	values      [][]byte // by index in columns; nil: NULL or missing
	types       []Type   // zero: missing
	buffers     [][]byte // reusable storage for the members' values
	omitted     []int    // number of bytes cut from each oversized value

	// The name of the first invalid JSON member, and why it is invalid. reason is empty if all members are valid.
	invalid, reason string

	// The following fields describe the JSON member name or value that is being read.
	reading bool
	first   byte // first byte of the name or value, which tells its JSON type
	index   int  // index of the current member in columns, or -1
	most    int  // maximum number of bytes to keep of the current name or value
	kept    []byte
	length  int // full length of the current name or value, including dropped bytes
}

func newMembers(columns Columns, limit int, completeIDs bool) *members {
	n := len(columns)
	return &members{
		columns: columns, limit: limit, completeIDs: completeIDs,
		values: make([][]byte, n), types: make([]Type, n), buffers: make([][]byte, n), omitted: make([]int, n),
	}
}

// reset prepares m for another message. It keeps the buffers.
func (m *members) reset() {
	clear(m.values)
	clear(m.types)
	m.grammar = grammar{open: m.grammar.open[:0], char: m.grammar.char}
	m.encoding, m.object, m.reason, m.reading = encoding{}, false, "", false
}

func (m *members) write(part []byte) {
	m.encoding.write(part)
	g := &m.grammar
	for len(part) > 0 && g.state != inError && !m.encoding.invalid {
		n := 1
		switch {
		case len(g.open) > 1: // inside a nested object or array
			n = g.nested(part)
			m.keep(part[:n])
		case g.inString():
			n = m.text(part)
		default:
			inObject, before := string(g.open) == "{", g.state
			m.object = m.object || inObject
			if !g.step(part[0]) {
				n = 0
			}
			if inObject && !m.reading && g.state != before && (g.state == inText || before == inValue) {
				m.begin(part[0], before == inValue)
			}
			if g.state != inText {
				m.keep(part[:n])
			}
		}
		part = part[n:]
		if m.reading && len(g.open) == 1 && (g.state == inColon || g.state == inComma) {
			m.reading = false
			m.end()
		}
	}
}

// text consumes part up to the end of the current JSON string, or all of it if the string continues. It returns the number of bytes consumed.
func (m *members) text(part []byte) (n int) {
	for g := &m.grammar; n < len(part) && g.inString(); {
		if plain := g.plain(part[n:]); plain > 0 {
			m.keep(part[n : n+plain])
			n += plain
			continue
		}
		g.step(part[n])
		if g.state == inText { // an escape is complete
			m.keep(g.char)
		}
		n++
	}
	return n
}

// begin starts reading a JSON member's name or value, and decides how many of its bytes to keep.
func (m *members) begin(first byte, value bool) {
	m.reading, m.first, m.kept, m.length, m.most = true, first, m.kept[:0], 0, 0
	switch {
	case !value:
		for _, c := range m.columns {
			m.most = max(m.most, len(c.Name))
		}
	case m.index < 0 || m.reason != "":
	case m.index == RoleID && m.completeIDs:
		m.most = math.MaxInt
	default:
		m.most = m.limit
	}
}

// keep appends b to the current JSON name or value, up to m.most bytes in total. Strings are kept unescaped, other values as raw JSON.
func (m *members) keep(b []byte) {
	if m.reading {
		m.length += len(b)
		m.kept = append(m.kept, b[:min(len(b), m.most-len(m.kept))]...)
	}
}

// end handles a complete JSON member name or value: it looks up a name, or validates and stores a value.
func (m *members) end() {
	i, name := m.index, m.grammar.state == inColon
	switch {
	case m.reason != "":
	case name && m.grammar.half:
		m.invalid, m.reason = "", "a member's name holds half of a surrogate pair"
	case name && m.length > len(m.kept):
		m.index = -1
	case name:
		m.index = m.columns.Index(string(m.kept))
	case i < 0:
	case m.first == '"' && m.grammar.half:
		m.invalid, m.reason = m.columns[i].Name, "holds half of a surrogate pair, which UTF-8 cannot express"
	case i < StandardRoles && i != RolePayload && (m.first == '{' || m.first == '['):
		m.invalid, m.reason = m.columns[i].Name, "is an object or array where text is needed"
	case i != RolePayload && m.first == 'n':
		m.values[i], m.types[i], m.omitted[i] = nil, Type{JSONOID, -1}, 0
	default:
		m.omitted[i] = m.length - len(m.kept)
		m.buffers[i], m.kept = m.kept, m.buffers[i]
		m.values[i], m.types[i] = m.buffers[i], Type{JSONOID, -1}
		if m.first == '"' {
			m.types[i].OID = TextOID
		}
	}
}

// finish returns the reason why the logical message is not a valid event, and the JSON member at fault, if any. If reason is empty, m.values holds
// the values, truncated to m.limit. Call finish once, after the last write.
func (m *members) finish() (member, reason string) {
	m.grammar.step(' ') // a space terminates a trailing JSON number
	switch {
	case m.encoding.invalid, len(m.encoding.begun) > 0:
		return "", "the content is not valid UTF-8"
	case m.grammar.deep:
		return "", "the content " + jsondepth.TooDeep
	case m.grammar.state != inComma, len(m.grammar.open) > 0:
		return "", "the content is not valid JSON"
	case !m.object:
		return "", "the content is not a JSON object"
	case m.reason == "" && m.values[m.columns.Index(m.columns[RolePayload].Name)] == nil:
		return m.columns[RolePayload].Name, "is missing"
	}
	return m.invalid, m.reason
}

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
