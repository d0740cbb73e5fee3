package debezium

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/walferry/walferry/internal/lib/jsonscan"
)

// maxDepth is how deep the arrays and objects of an expanded payload may be nested.
const maxDepth = 1000

// parse reads the first JSON value of b, and ignores the rest. It fails if that value is invalid, too deep, or has a whole number of more
// than 64 bits. It does not decode with encoding/json, which would lose the order of members and halves of surrogate pairs.
func parse(values *arena[value], b []byte) (value, bool) {
	if !jsonscan.Valid(b) && json.NewDecoder(bytes.NewReader(b)).Decode(new(json.RawMessage)) != nil {
		return value{}, false
	}
	p := parser{rest: string(b), values: values}
	v := p.value(0)
	return v, !p.failed
}

// parser reads JSON that is known to be valid.
type parser struct {
	rest   string
	values *arena[value]
	failed bool
}

// next skips spaces and separators, and returns the first byte of the next token.
func (p *parser) next() byte {
	for p.rest[0] <= ' ' || p.rest[0] == ',' || p.rest[0] == ':' {
		p.rest = p.rest[1:]
	}
	return p.rest[0]
}

func (p *parser) take(n int) (taken string) {
	taken, p.rest = p.rest[:n], p.rest[n:]
	return taken
}

func (p *parser) value(depth int) value {
	switch p.next() {
	case '{':
		return p.container(object, '}', depth+1)
	case '[':
		return p.container(array, ']', depth+1)
	case '"':
		return value{kind: text, text: p.text()}
	case 't':
		return value{kind: boolean, text: p.take(4)}
	case 'f':
		return value{kind: boolean, text: p.take(5)}
	case 'n':
		return value{text: p.take(4)}
	}
	length, whole := 1, true
	for ; length < len(p.rest) && strings.IndexByte("0123456789+-.eE", p.rest[length]) >= 0; length++ {
		whole = whole && p.rest[length]-'0' <= 9
	}
	number := p.take(length)
	if !whole {
		number, _ = javaFloat(number, 64)
		return value{kind: double, text: number}
	}
	n, err := strconv.ParseInt(number, 10, 64)
	p.failed = p.failed || err != nil
	if n != int64(int32(n)) {
		return value{kind: long, text: number}
	}
	if n == 0 {
		number = "0" // not -0
	}
	return value{kind: integer, text: number}
}

// container reads an array or an object. Of members with the same name, the first gives the place and the last the value.
func (p *parser) container(k kind, end byte, depth int) value {
	var places map[string]int // nil while there are few members
	var room [few]value
	items := room[:0]
	p.failed = p.failed || depth > maxDepth
	for p.take(1); !p.failed; {
		if p.next() == end {
			p.take(1)
			break
		}
		if k == array {
			items = append(items, p.value(depth))
			continue
		}
		name := p.text()
		i, again := places[name]
		if places == nil {
			i = slices.IndexFunc(items, func(v value) bool { return v.name == name })
			again = i >= 0
		}
		if !again {
			i, items = len(items), append(items, value{})
		}
		items[i] = p.value(depth)
		items[i].name = name
		if places == nil && len(items) > few {
			places = map[string]int{}
		}
		for places != nil && len(places) < len(items) {
			n := len(places)
			places[items[n].name] = n
		}
	}
	return value{kind: k, items: append(p.values.take(len(items))[:0], items...)}
}

func (p *parser) text() string {
	p.take(1)
	if plain := p.rest[:strings.IndexByte(p.rest, '"')]; strings.IndexByte(plain, '\\') < 0 {
		p.take(len(plain) + 1)
		return plain
	}
	for b := []byte(nil); ; {
		plain := p.take(strings.IndexAny(p.rest, `"\`))
		if p.take(1) == `"` {
			return string(b) + plain
		}
		b = p.escape(append(b, plain...))
	}
}

// escape appends the character whose backslash was just read. Half of a surrogate pair is encoded like any other character of three bytes,
// although UTF-8 forbids that.
func (p *parser) escape(b []byte) []byte {
	if c := p.take(1); c != "u" {
		return append(b, (escaped + "/")[strings.Index(escapes+"/", c)])
	}
	unit := func(digits string) rune {
		n, _ := strconv.ParseUint(digits, 16, 16)
		return rune(n)
	}
	r := unit(p.take(4))
	if !utf16.IsSurrogate(r) {
		return utf8.AppendRune(b, r)
	}
	if strings.HasPrefix(p.rest, `\u`) {
		if pair := utf16.DecodeRune(r, unit(p.rest[2:6])); pair != utf8.RuneError {
			p.take(6)
			return utf8.AppendRune(b, pair)
		}
	}
	return append(b, 0xed, 0x80|byte(r>>6)&0x3f, 0x80|byte(r)&0x3f)
}
