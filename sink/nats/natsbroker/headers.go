package natsbroker

import (
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/route"
)

// The headers for what a NATS message has no place for.
const (
	headerKey       = "walferry-key"
	headerTime      = "walferry-time" // the event's own time, or else that of its commit, if that is known
	headerTombstone = "walferry-tombstone"
	// headerEncoded lists, with blanks between them, the headers whose name and values are percent-encoded.
	headerEncoded = "walferry-encoded"
)

// The names in CloudEvents' bindings: the formats write those for Kafka.
const (
	formatPrefix, bindingPrefix = "ce_", "ce-"
	formatType, bindingType     = "content-type", "ce-datacontenttype"
)

const (
	null       = "%" // the encoding of a NULL value, and of an empty name
	maxHeaders = 1<<16 - 1
)

// field is one line of a message's headers.
type field struct{ name, value string }

// sizeOf returns how many bytes the fields take in a message.
func sizeOf(fields []field) int {
	size := len("NATS/1.0\r\n\r\n")
	for _, f := range fields {
		size += len(f.name) + len(": \r\n") + len(f.value)
	}
	return size
}

// encoder turns a message into headers that every client and server passes on as they are, and from which decodeMessage gets it back.
type encoder struct {
	text    []byte // the values, one after another
	ends    []int  // of each value in text
	fields  []field
	encoded []string // the original names of the headers that are encoded
}

// encode appends the headers of m to fields, with one allocation for all values. The first is the message id.
func (e *encoder) encode(fields []field, m *route.Message, id []byte, cloudEvents bool) []field {
	e.text, e.ends, e.fields, e.encoded = e.text[:0], e.ends[:0], fields, e.encoded[:0]
	e.add(jetstream.MsgIDHeader, id, false)
	for _, h := range m.Headers {
		if !(cloudEvents && isAttribute(h.Key, formatPrefix)) && (!isPlain(h.Value) || !isPlainName(h.Key, cloudEvents)) && !slices.Contains(e.encoded, h.Key) {
			e.encoded = append(e.encoded, h.Key)
		}
	}
	var listed []string
	for _, h := range m.Headers {
		switch {
		case cloudEvents && isAttribute(h.Key, formatPrefix):
			e.add(bindingPrefix+h.Key[len(formatPrefix):], h.Value, true)
		case slices.Contains(e.encoded, h.Key):
			name := escapeName(h.Key, cloudEvents)
			e.add(name, h.Value, true)
			listed = append(listed, name)
		default:
			e.add(h.Key, h.Value, false)
		}
	}
	if cloudEvents {
		_, binary := m.Header(formatPrefix + "specversion")
		if mediaType, ok := m.Header(formatType); ok && binary {
			e.add(bindingType, mediaType, true)
		}
	}
	escaped := !isPlain(m.Key)
	if m.Key != nil {
		e.add(headerKey, m.Key, escaped)
		if escaped {
			listed = append(listed, headerKey)
		}
	}
	if !m.Time.IsZero() {
		e.text = m.Time.UTC().AppendFormat(e.text, time.RFC3339Nano)
		e.add(headerTime, nil, false)
	}
	all, start := string(e.text), 0
	for i, end := range e.ends {
		e.fields[len(fields)+i].value, start = all[start:end], end
	}
	if m.Value == nil {
		e.fields = append(e.fields, field{headerTombstone, "true"})
	}
	slices.Sort(listed)
	if listed != nil {
		e.fields = append(e.fields, field{headerEncoded, strings.Join(slices.Compact(listed), " ")})
	}
	return e.fields
}

func (e *encoder) add(name string, value []byte, escaped bool) {
	switch {
	case !escaped:
		e.text = append(e.text, value...)
	case value == nil:
		e.text = append(e.text, null...)
	default:
		for _, c := range value {
			e.text = appendByte(e.text, c, c > ' ' && c <= '~' && c != '"' && c != '%') // the rule of CloudEvents
		}
	}
	e.fields, e.ends = append(e.fields, field{name: name}), append(e.ends, len(e.text))
}

func appendByte(b []byte, c byte, plain bool) []byte {
	const digits = "0123456789ABCDEF"
	if plain {
		return append(b, c)
	}
	return append(b, '%', digits[c>>4], digits[c&15])
}

// isPlain reports whether a value is printable ASCII without a blank at either end.
func isPlain(value []byte) bool {
	for _, c := range value {
		if c < ' ' || c > '~' {
			return false
		}
	}
	return value != nil && (len(value) == 0 || value[0] != ' ' && value[len(value)-1] != ' ')
}

// inName says which bytes the client allows in a name, without %.
var inName = func() (allowed [256]bool) {
	for c := byte('!'); c <= '~'; c++ {
		allowed[c] = !strings.ContainsRune(`"%(),/:;<=>?@[\]{}`, rune(c))
	}
	return allowed
}()

func isPlainName(name string, cloudEvents bool) bool {
	for i := range len(name) {
		if !inName[name[i]] {
			return false
		}
	}
	return name != "" && !isReserved(name, cloudEvents)
}

// isReserved reports whether a name means something to the server, to clients or to decodeMessage. Clients take an empty message with a Status
// for one of the server.
func isReserved(name string, cloudEvents bool) bool {
	switch name {
	case headerKey, headerTime, headerTombstone, headerEncoded, "Status":
		return true
	}
	return len(name) >= 5 && name[4] == '-' && strings.EqualFold(name[:4], "nats") || cloudEvents && strings.HasPrefix(name, bindingPrefix)
}

func isAttribute(name, prefix string) bool {
	rest, ok := strings.CutPrefix(name, prefix)
	return ok && rest != "" && rest != "datacontenttype" && strings.Trim(rest, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
}

func escapeName(name string, cloudEvents bool) string {
	if name == "" {
		return null
	}
	var b []byte
	for i := range len(name) {
		b = appendByte(b, name[i], inName[name[i]] && (i > 0 || !isReserved(name, cloudEvents)))
	}
	return string(b)
}

// unescape returns text itself if it is malformed, as another publisher's may be.
func unescape(text string) []byte {
	if text == null {
		return nil
	}
	if plain, err := url.PathUnescape(text); err == nil {
		text = plain
	}
	return []byte(text)
}

// decodeMessage makes m the message that was published, with its headers sorted by name: NATS does not keep their order.
func decodeMessage(m *route.Message, stored *Message, cloudEvents bool) {
	*m = route.Message{Topic: stored.Subject, Time: stored.Time, Value: stored.Data, Headers: m.Headers[:0]}
	if stored.Header.Get(headerTombstone) != "" {
		m.Value = nil
	} else if m.Value == nil {
		m.Value = []byte{}
	}
	if own, err := time.Parse(time.RFC3339Nano, stored.Header.Get(headerTime)); err == nil {
		m.Time = own
	}
	listed := strings.Fields(stored.Header.Get(headerEncoded))
	for _, name := range slices.Sorted(maps.Keys(stored.Header)) {
		for _, text := range stored.Header[name] {
			switch escaped := slices.Contains(listed, name); {
			case name == headerKey && escaped:
				m.Key = unescape(text)
			case name == headerKey:
				m.Key = []byte(text)
			case escaped:
				m.Add(string(unescape(name)), unescape(text))
			case cloudEvents && isAttribute(name, bindingPrefix):
				m.Add(formatPrefix+name[len(bindingPrefix):], unescape(text))
			case !isReserved(name, cloudEvents):
				m.Add(name, []byte(text))
			}
		}
	}
}
