// Package jsonscan reads the usual JSON quickly, and without a copy: valid UTF-8, nested at most 64 deep. What its Skip functions accept is valid
// JSON. What they do not accept may be valid all the same, so callers ask a complete parser then.
package jsonscan

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"strings"
	"unicode/utf8"
)

// Invalid is the result of a Skip function that does not accept what begins at b[i]. It is beyond any content, so later calls return it too.
const Invalid = 1<<31 - 2

const maxDepth = 64

var words = [256]string{'t': "true", 'f': "false", 'n': "null"}

// At returns b[i], or 0 beyond the end.
func At(b []byte, i int) byte {
	if uint(i) < uint(len(b)) {
		return b[i]
	}
	return 0
}

// SkipSpace returns the offset after the white space at b[i].
func SkipSpace(b []byte, i int) int {
	for i < len(b) && b[i] <= ' ' && (b[i] == ' ' || b[i] == '\n' || b[i] == '\t' || b[i] == '\r') {
		i++
	}
	return i
}

// SkipValue returns the offset after the value at b[i].
func SkipValue(b []byte, i int) int { return skipNested(b, i, maxDepth) }

// skipNested takes objects and arrays that are nested up to depth times.
func skipNested(b []byte, i, depth int) int {
	switch c := At(b, i); {
	case c == '"':
		i, _ = SkipString(b, i)
		return i
	case (c == '{' || c == '[') && depth > 0:
		closing := c + '}' - '{' // ] is as far from [
		if first := SkipSpace(b, i+1); At(b, first) == closing {
			return first + 1
		}
		for before := c; At(b, i) == before; before = ',' {
			if c == '{' {
				i, _ = SkipString(b, SkipSpace(b, i+1))
				if i = SkipSpace(b, i); At(b, i) != ':' {
					return Invalid
				}
			}
			i = SkipSpace(b, skipNested(b, SkipSpace(b, i+1), depth-1))
		}
		if At(b, i) == closing {
			return i + 1
		}
	case words[c] != "":
		if end := i + len(words[c]); end <= len(b) && string(b[i:end]) == words[c] {
			return end
		}
	case c == '-' || '0' <= c && c <= '9':
		return skipNumber(b, i)
	}
	return Invalid
}

func skipNumber(b []byte, i int) int {
	if b[i] == '-' {
		i++
	}
	if At(b, i) == '0' {
		i++
	} else {
		i = skipDigits(b, i)
	}
	if At(b, i) == '.' {
		i = skipDigits(b, i+1)
	}
	if c := At(b, i); c != 'e' && c != 'E' {
		return i
	}
	if c := At(b, i+1); c == '+' || c == '-' {
		i++
	}
	return skipDigits(b, i+1)
}

// skipDigits takes at least one digit.
func skipDigits(b []byte, start int) int {
	i := start
	for At(b, i)-'0' <= 9 {
		i++
	}
	if i == start {
		return Invalid
	}
	return i
}

// SkipString returns the offset after the string at b[i], and whether it has escapes. It also checks the encoding.
func SkipString(b []byte, i int) (end int, escaped bool) {
	if At(b, i) != '"' {
		return Invalid, false
	}
	for i++; ; {
		i = skipASCII(b, i)
		switch c := At(b, i); {
		case c == '"':
			return i + 1, escaped
		case c == '\\' && strings.IndexByte(`"\/bfnrt`, At(b, i+1)) >= 0:
			i, escaped = i+2, true
		case c == '\\' && At(b, i+1) == 'u' && i+6 <= len(b) && len(bytes.TrimLeft(b[i+2:i+6], "0123456789abcdefABCDEF")) == 0:
			i, escaped = i+6, true
		case c < ' ' || c == '\\':
			return Invalid, false
		default:
			r, size := utf8.DecodeRune(b[i:])
			i += size
			if r == utf8.RuneError && size == 1 {
				return Invalid, false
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
