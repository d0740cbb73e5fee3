package debezium

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// writer does the work of Kafka Connect's converters.
type writer struct {
	b []byte
	// limit is the size of the largest record. The writer leaves out fields once b is longer, and the router then rejects the record. Without a
	// limit, an array of n objects with different fields would take n*n bytes.
	limit int
}

func (w *writer) put(s string) { w.b = append(w.b, s...) }

// separate writes a separator before each item of a list but the first.
func (w *writer) separate(i int, separator string) {
	if i > 0 {
		w.put(separator)
	}
}

// convert appends what a converter makes of v, and returns these bytes. It returns nil if the converter does. path is the name of v's column.
func (w *writer) convert(preset string, s *schema, v *value, path string) []byte {
	start := len(w.b)
	switch {
	case preset == JSONSchema && s == nil:
		w.put(`{"schema":null,"payload":` + quoted(v.text) + "}")
	case preset == JSONSchema:
		w.put(`{"schema":`)
		w.schema(s, []byte(path))
		w.put(`},"payload":`)
		w.json(s, v, appendString)
		w.put("}")
	case preset == JSON:
		w.json(s, v, appendString)
	case v.kind == null:
		return nil
	case preset == Simple && v.kind >= array:
		w.json(s, v, appendSimple)
	case preset != Simple && v.kind == blob:
		w.put(v.text)
	default:
		w.java(v)
	}
	return w.b[start:]
}

// schema writes s as JSON, without the closing brace. path is the place of s in the payload.
func (w *writer) schema(s *schema, path []byte) {
	if len(w.b) > w.limit {
		return
	}
	w.put(`{"type":"` + s.kind.String() + `"`)
	if s.kind == array {
		w.put(`,"items":`)
		if s.items.kind == array {
			path = nil
		}
		w.schema(s.items, path)
		w.put("}")
	}
	if s.kind == object {
		w.fields(s, path)
	}
	w.put(`,"optional":` + strconv.FormatBool(!s.required))
	if s.pathName && len(path) > 0 && len(w.b) <= w.limit {
		w.put(`,"name":`)
		w.b = appendString(w.b, string(path))
	}
	w.put(s.more)
}

func (w *writer) fields(s *schema, path []byte) {
	if s.pathName && len(path) > 0 {
		path = append(path, '.')
	}
	w.put(`,"fields":[`)
	for i, f := range s.fields {
		w.separate(i, ",")
		if s.pathName {
			path = slices.Grow(path, len(f.name))
			w.schema(f.schema, append(path, f.name...))
		} else {
			w.schema(f.schema, path)
		}
		w.put(`,"field":`)
		w.b = append(appendString(w.b, f.name), '}')
	}
	w.put("]")
}

// json writes v as JSON. The members of an object must be in the order of the schema's fields; missing ones are written as null.
func (w *writer) json(s *schema, v *value, quote func([]byte, string) []byte) {
	switch v.kind {
	case null:
		w.put("null")
	case text:
		w.b = quote(w.b, v.text)
	case blob:
		w.b = quote(w.b, base64.StdEncoding.EncodeToString([]byte(v.text)))
	case decimal:
		w.b = quote(w.b, base64.StdEncoding.EncodeToString(unscaled(v.text)))
	case array:
		w.put("[")
		for i := range v.items {
			w.separate(i, ",")
			w.json(s.items, &v.items[i], quote)
		}
		w.put("]")
	case object:
		w.put("{")
		for i, rest := 0, v.items; i < len(s.fields) && len(w.b) <= w.limit; i++ {
			w.separate(i, ",")
			w.b = append(quote(w.b, s.fields[i].name), ':')
			if len(rest) == 0 || rest[0].name != s.fields[i].name {
				w.put("null")
				continue
			}
			w.json(s.fields[i].schema, &rest[0], quote)
			rest = rest[1:]
		}
		w.put("}")
	default:
		if v.text == notANumber || strings.HasSuffix(v.text, "Infinity") {
			w.b = quote(w.b, v.text)
		} else {
			w.put(v.text)
		}
	}
}

// java writes v as Java's toString does. The exception is a blob: Java prints only its length, and this writes its content in base64.
func (w *writer) java(v *value) {
	switch v.kind {
	case null:
		w.put("null")
	case blob:
		w.b = base64.StdEncoding.AppendEncode(w.b, []byte(v.text))
	case decimal:
		w.put(javaDecimal(v.text))
	case array:
		w.put("[")
		for i := range v.items {
			w.separate(i, ", ")
			w.java(&v.items[i])
		}
		w.put("]")
	case object:
		w.put("Struct{")
		start := len(w.b)
		for i := range v.items {
			if member := &v.items[i]; member.kind != null {
				w.separate(len(w.b)-start, ",")
				w.put(strings.ToValidUTF8(member.name, "?") + "=")
				w.java(member)
			}
		}
		w.put("}")
	default:
		w.put(strings.ToValidUTF8(v.text, "?")) // Java writes ? for half of a surrogate pair
	}
}

// appendString appends s as a JSON string, with the escapes that JsonConverter uses.
func appendString(b []byte, s string) []byte {
	b = append(b, '"')
	for i := 0; ; i++ {
		start := i
		i = skipPlain(s, i)
		b = append(b, s[start:i]...)
		if i == len(s) {
			return append(b, '"')
		}
		c := s[i]
		if c == '"' { // by far the most frequent, in JSON that is sent as text
			b = append(b, '\\', c)
			continue
		}
		r, size := utf8.DecodeRuneInString(s[i:])
		switch escape := strings.IndexByte(escaped, c); {
		case escape >= 0:
			b = append(b, '\\', escapes[escape])
		case c < ' ':
			b = fmt.Appendf(b, `\u%04X`, c)
		case r > 0xffff:
			high, low := utf16.EncodeRune(r)
			b, i = fmt.Appendf(b, `\u%04X\u%04X`, high, low), i+3
		case c == 0xed && size == 1 && i+2 < len(s): // half of a surrogate pair, see parser.escape
			b, i = fmt.Appendf(b, `\uD%03X`, int(s[i+1]&0x3f)<<6|int(s[i+2]&0x3f)), i+2
		default:
			b = append(b, c)
		}
	}
}

// skipPlain returns the offset of the first byte from s[i] on that may need an escape, or len(s).
// Those are the control characters, the quote, the backslash, and the bytes from 0xed on.
func skipPlain(s string, i int) int {
	const each = 0x0101010101010101
	for ; i+8 <= len(s); i += 8 {
		// With the top bits cleared, no sum carries into the next byte.
		w := binary.LittleEndian.Uint64([]byte(s[i : i+8]))
		low := w & (each * 0x7f)
		plainASCII := (low + each*(0x80-' ')) & (low ^ each*'"' + each*0x7f) & (low ^ each*'\\' + each*0x7f)
		fromED := low + each*(0x100-0xed)
		if found := (w&fromED | ^(w | plainASCII)) & (each * 0x80); found != 0 {
			return i + bits.TrailingZeros64(found)/8
		}
	}
	for i < len(s) && s[i] >= ' ' && s[i] != '"' && s[i] != '\\' && s[i] < 0xed {
		i++
	}
	return i
}

// The characters that have a short escape in JSON, and the letters of these escapes.
const escaped, escapes = "\"\\\b\t\n\f\r", `"\btnfr`

// appendSimple appends s in quotes, as SimpleHeaderConverter does inside an array.
func appendSimple(b []byte, s string) []byte {
	return append(b, `"`+strings.ReplaceAll(strings.ReplaceAll(s, `\`, `\\`), `"`, `\"`)+`"`...)
}
