package debezium

import (
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/walferry/walferry/internal/lib/jsonscan"
)

// maxDepth is how deep the arrays and objects of an expanded payload may be nested.
const maxDepth = 1000

// parse reads the first JSON value of b, and ignores the rest. It fails if that value is invalid,
// too deep, or has a whole number of more than 64 bits. It does not decode with encoding/json, which
// would lose the order of members and halves of surrogate pairs.
func parse(in *scratch, b []byte, asText string) (value, bool) {
	p := parser{scratch: in, b: b, source: asText}
	ok := p.item(array, 0)
	v := in.open[0]
	in.close(0)
	return v, ok
}

// parser checks JSON while it reads it. Its methods report whether they have succeeded.
type parser struct {
	*scratch
	b      []byte
	source string // the same as b, of which names and texts are parts
	at     int
}

// next skips white space, and returns the first byte of the next token.
func (p *parser) next() byte {
	if c := jsonscan.At(p.b, p.at); c > ' ' {
		return c
	}
	p.at = jsonscan.SkipSpace(p.b, p.at)
	return jsonscan.At(p.b, p.at)
}

// skip takes the next token if it is c.
func (p *parser) skip(c byte) bool {
	if p.next() != c {
		return false
	}
	p.at++
	return true
}

// item reads an element of an array or a member of an object, and appends it to p.open.
func (p *parser) item(in kind, depth int) (ok bool) {
	p.open = append(p.open, value{})
	v := &p.open[len(p.open)-1]
	if in == object && !p.name(v) {
		return false
	}
	first := p.next()
	switch first {
	case '{':
		return p.container(object, '}', depth+1)
	case '[':
		return p.container(array, ']', depth+1)
	case '"':
		v.kind = text
		v.text, ok = p.text()
		return ok
	}
	end := jsonscan.SkipValue(p.b, p.at)
	if end == jsonscan.Invalid {
		return false
	}
	v.text = p.source[p.at:end]
	p.at = end
	switch first {
	case 'n':
		v.kind = null
	case 't', 'f':
		v.kind = boolean
	default:
		return v.asNumber()
	}
	return true
}

// asNumber converts a value whose text is a valid number of JSON.
func (v *value) asNumber() (ok bool) {
	const alwaysInteger = 9 // digits
	for i := 1; i < len(v.text); i++ {
		if isDigit := v.text[i]-'0' <= 9; !isDigit {
			v.kind = double
			v.text = javaDouble(v.text, i)
			return true
		}
	}
	v.kind = integer
	if v.text == "-0" {
		v.text = "0"
	}
	if len(v.text) <= alwaysInteger {
		return true
	}
	n, err := strconv.ParseInt(v.text, 10, 64)
	if n != int64(int32(n)) {
		v.kind = long
	}
	return err == nil
}

// javaDouble is javaFloat for a number of JSON, whose whole part ends at point. A double keeps 15
// digits, so a short number without an exponent only loses its last zeros.
func javaDouble(number string, point int) string {
	isShort := len(number) <= 15 && point <= 7
	isTiny := strings.HasPrefix(number[point-1:], "0.000")
	hasExponent := strings.ContainsFunc(number[point:], func(r rune) bool { return r > '9' })
	if !isShort || isTiny || hasExponent {
		number, _ = javaFloat(number, 64)
		return number
	}
	return number[:max(point+2, len(strings.TrimRight(number, "0")))]
}

// container reads an array or an object into the last value of p.open.
func (p *parser) container(k kind, end byte, depth int) bool {
	if depth > maxDepth {
		return false
	}
	p.at++
	start := len(p.open)
	for more := p.next() != end; more; more = p.skip(',') {
		if !p.item(k, depth) {
			return false
		}
	}
	items := p.open[start:]
	if k == object {
		items = p.withoutRepeats(items)
	}
	v := &p.open[start-1]
	v.kind = k
	v.items = p.values.take(len(items))
	copy(v.items, items)
	p.close(start)
	return p.skip(end)
}

// name reads the name of a member, and the colon.
func (p *parser) name(member *value) (ok bool) {
	if p.next() != '"' {
		return false
	}
	member.name, ok = p.text()
	return ok && p.skip(':')
}

// withoutRepeats leaves one member for each name. The first gives the place, and the last the value.
func (p *parser) withoutRepeats(members []value) []value {
	if p.names.allDiffer(members) {
		return members
	}
	places := map[string]int{}
	for _, member := range members {
		place, isRepeated := places[member.name]
		if !isRepeated {
			place = len(places)
			places[member.name] = place
		}
		members[place] = member
	}
	return members[:len(places)]
}

// text reads a string. It accepts bytes that are not UTF-8.
func (p *parser) text() (_ string, ok bool) {
	p.at++
	start := p.at
	b := p.unescaped[:0]
	for {
		p.at = skipPlain(p.source, p.at)
		switch c := jsonscan.At(p.b, p.at); {
		case c == '"':
			rest := p.source[start:p.at]
			p.at++
			if len(b) == 0 {
				return rest, true
			}
			p.unescaped = append(b, rest...)
			return string(p.unescaped), true
		case c == '\\':
			b, ok = p.escape(append(b, p.source[start:p.at]...))
			if !ok {
				return "", false
			}
			start = p.at
		case c < ' ':
			return "", false
		default:
			p.at++
		}
	}
}

// escape appends the character of the next escape. Half of a surrogate pair is encoded like any
// other character of three bytes, although UTF-8 forbids that.
func (p *parser) escape(b []byte) (_ []byte, ok bool) {
	if i := strings.IndexByte(escapes+"/", jsonscan.At(p.b, p.at+1)); i >= 0 {
		p.at += 2
		return append(b, (escaped + "/")[i]), true
	}
	r, ok := p.unit()
	p.at += unitBytes
	if !utf16.IsSurrogate(r) {
		return utf8.AppendRune(b, r), ok
	}
	low, _ := p.unit()
	if pair := utf16.DecodeRune(r, low); pair != utf8.RuneError {
		p.at += unitBytes
		return utf8.AppendRune(b, pair), true
	}
	return append(b, 0xed, 0x80|byte(r>>6)&0x3f, 0x80|byte(r)&0x3f), true
}

const unitBytes = len(`\u0000`)

// unit returns the value of the next escape with four digits, or 0.
func (p *parser) unit() (_ rune, ok bool) {
	rest := p.source[p.at:]
	if len(rest) < unitBytes || !strings.HasPrefix(rest, `\u`) {
		return 0, false
	}
	n, err := strconv.ParseUint(rest[2:unitBytes], 16, 16)
	return rune(n), err == nil
}
