package decode

import (
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/walferry/walferry/internal/lib/jsondepth"
)

// grammar validates JSON that arrives in parts. It accepts exactly what json.Valid accepts.
type grammar struct {
	state state
	open  []byte // '{' or '[' for each enclosing object or array
	word  string // the letters still expected of the literal true, false or null
	deep  bool   // the error is that the JSON is nested too deep

	// The following fields describe the current or most recent JSON string.
	after state  // the state after the string ends: inColon for a member name, otherwise inComma
	half  bool   // the string has an unpaired surrogate, which UTF-8 cannot express
	high  rune   // a high surrogate that awaits its low surrogate, or 0
	char  []byte // the last escape, decoded (empty for a surrogate without a pair yet); inside \uXXXX, the digits so far
}

// state says what the JSON validator expects as the next byte.
type state uint8

const (
	inValue   state = iota // expects a JSON value
	inElement              // expects an array's first value, or ]
	inMember               // expects an object's first member name, or }
	inName                 // expects a member name
	inColon
	inComma // expects a comma, or the end of the enclosing object or array
	inText
	inEscape
	inUnicode
	inWord
	inMinus
	inZero
	inInteger
	inPoint
	inFraction
	inMark // after the e or E of a number's exponent
	inSign
	inExponent
	inError
)

// nested consumes b until the parser is back in the outermost JSON object or array, or b ends. It returns the number of bytes consumed.
func (g *grammar) nested(b []byte) (n int) {
	for n < len(b) && len(g.open) > 1 && g.state != inError {
		if text := g.plain(b[n:]); text > 0 {
			n += text
		} else if g.step(b[n]) {
			n++
		}
	}
	return n
}

// plain consumes the unescaped characters of a JSON string at the start of b, and returns their length in bytes.
func (g *grammar) plain(b []byte) (n int) {
	if g.state != inText {
		return 0
	}
	for n < len(b) && b[n] >= ' ' && b[n] != '"' && b[n] != '\\' {
		n++
	}
	if n > 0 {
		g.unpaired()
	}
	return n
}

func (g *grammar) inString() bool { return inText <= g.state && g.state <= inUnicode }

// unpaired marks a pending high surrogate, if any, as unpaired. It is called when anything but a low surrogate follows.
func (g *grammar) unpaired() { g.half, g.high = g.half || g.high != 0, 0 }

// step consumes one byte of JSON, other than unescaped string content. If c terminates a number, step returns false and c must be passed again.
func (g *grammar) step(c byte) bool {
	switch g.state {
	case inText:
		g.endText(c)
	case inEscape:
		g.escape(c)
	case inUnicode:
		g.digit(c)
	case inWord:
		if c != g.word[0] {
			g.state = inError
		} else if g.word = g.word[1:]; g.word == "" {
			g.state = inComma
		}
	case inMinus, inZero, inInteger, inPoint, inFraction, inMark, inSign, inExponent:
		return g.number(c)
	default:
		if c != ' ' && c != '\t' && c != '\n' && c != '\r' {
			g.state = g.structure(c)
		}
	}
	return true
}

func (g *grammar) endText(c byte) {
	switch {
	case c == '\\':
		g.state = inEscape
	case c != '"':
		g.state = inError
	default:
		g.unpaired()
		g.state = g.after
	}
}

// escapes maps the character after a backslash in a JSON string to the byte that the escape stands for.
var escapes = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

func (g *grammar) escape(c byte) {
	g.char = g.char[:0]
	switch {
	case c == 'u':
		g.state = inUnicode
	case escapes[c] == 0:
		g.state = inError
	default:
		g.unpaired()
		g.state, g.char = inText, append(g.char, escapes[c])
	}
}

func (g *grammar) digit(c byte) {
	if g.char = append(g.char, c); len(g.char) < 4 {
		return
	}
	n, err := strconv.ParseUint(string(g.char), 16, 16)
	unit := rune(n)
	g.state, g.char = inText, g.char[:0]
	switch pair := utf16.DecodeRune(g.high, unit); {
	case err != nil:
		g.state = inError
	case pair != utf8.RuneError:
		g.high, g.char = 0, utf8.AppendRune(g.char, pair)
	case !utf16.IsSurrogate(unit):
		g.unpaired()
		g.char = utf8.AppendRune(g.char, unit)
	default:
		g.unpaired()
		g.high = unit // a lone low surrogate is stored here too, and is later reported as unpaired
	}
}

// afterDigit maps each state within a JSON number to the state that follows a digit.
var afterDigit = [...]state{
	inMinus: inInteger, inInteger: inInteger, inPoint: inFraction, inFraction: inFraction, inMark: inExponent, inSign: inExponent, inExponent: inExponent,
}

// number consumes a byte of a number, or returns false if the number has ended.
func (g *grammar) number(c byte) bool {
	switch s := g.state; {
	case c == '0' && s == inMinus:
		g.state = inZero
	case '0' <= c && c <= '9' && s != inZero:
		g.state = afterDigit[s]
	case c == '.' && (s == inZero || s == inInteger):
		g.state = inPoint
	case (c == 'e' || c == 'E') && (s == inZero || s == inInteger || s == inFraction):
		g.state = inMark
	case (c == '+' || c == '-') && s == inMark:
		g.state = inSign
	case s == inZero, s == inInteger, s == inFraction, s == inExponent:
		g.state = inComma
		return false
	default:
		g.state = inError
	}
	return true
}

// structure returns the state after c, which must be JSON punctuation or the first byte of a member name or value.
func (g *grammar) structure(c byte) state {
	last := byte(0)
	if len(g.open) > 0 {
		last = g.open[len(g.open)-1]
	}
	switch s := g.state; {
	case s == inColon && c == ':':
		return inValue
	case s == inComma && c == ',' && last == '{':
		return inName
	case s == inComma && c == ',' && last == '[':
		return inValue
	case (s == inComma || s == inMember) && c == '}' && last == '{',
		(s == inComma || s == inElement) && c == ']' && last == '[':
		g.open = g.open[:len(g.open)-1]
		return inComma
	case (s == inName || s == inMember) && c == '"':
		return g.text(inColon)
	case s == inValue, s == inElement:
		return g.value(c)
	}
	return inError
}

func (g *grammar) text(after state) state {
	g.after, g.high, g.half = after, 0, false
	return inText
}

func (g *grammar) value(c byte) state {
	switch {
	case c == '"':
		return g.text(inComma)
	case (c == '{' || c == '[') && len(g.open) < jsondepth.Max:
		g.open = append(g.open, c)
		if c == '{' {
			return inMember
		}
		return inElement
	case c == '{' || c == '[':
		g.deep = true
		return inError
	case c == '-':
		return inMinus
	case c == '0':
		return inZero
	case '1' <= c && c <= '9':
		return inInteger
	}
	if g.word = words[c]; g.word == "" {
		return inError
	}
	return inWord
}

// words maps the first letter of the JSON literals true, false and null to their remaining letters.
var words = [256]string{'t': "true"[1:], 'f': "false"[1:], 'n': "null"[1:]}

// encoding checks whether input that arrives in parts is valid UTF-8.
type encoding struct {
	begun   []byte // an incomplete character at the end of the last part
	invalid bool
}

func (e *encoding) write(part []byte) {
	for len(e.begun) > 0 && len(part) > 0 {
		e.begun, part = append(e.begun, part[0]), part[1:]
		if utf8.FullRune(e.begun) {
			e.invalid = e.invalid || !utf8.Valid(e.begun)
			e.begun = e.begun[:0]
		}
	}
	end := len(part)
	for !e.invalid && !utf8.Valid(part[:end]) {
		end--
		e.invalid = len(part)-end == utf8.UTFMax
	}
	e.begun = append(e.begun, part[end:]...)
}
