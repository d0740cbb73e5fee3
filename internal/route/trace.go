package route

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"unicode"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/jsonscan"
)

// BareTraceparent returns a Step that adds the header traceparent if the column with the role tracecontext has only the value of that
// header, as text or as a JSON string. It is not among RoleSteps, because Debezium's format does not have this form.
func BareTraceparent() Step {
	role := decode.Role("tracecontext")
	return func(_ context.Context, m *Message, ev *decode.Event) error {
		if _, known := m.Header("traceparent"); !known {
			addTraceHeader(m, "traceparent", string(bytes.Trim(ev.Value(role), `"`)))
		}
		return nil
	}
}

// addTrace adds the headers of W3C Trace Context and W3C Baggage from a JSON object, or from lines that java.util.Properties.store has
// written. It ignores what it cannot read, because a broken trace must not stop an event.
func addTrace(m *Message, value []byte) string {
	if value = bytes.TrimSpace(value); !bytes.HasPrefix(value, []byte("{")) {
		for line := range strings.Lines(string(value)) {
			name, text, _ := strings.Cut(line, "=")
			addTraceHeader(m, strings.TrimSpace(name), propertyEscapes.Replace(text))
		}
		return ""
	}
	var room [8]jsonscan.Member
	members, _ := jsonscan.Members(room[:], value)
	for _, header := range []string{"baggage", "traceparent", "tracestate"} {
		for _, member := range slices.Backward(members) { // lower case first
			if len(member.Name) >= len(header) && bytes.EqualFold(member.Name, []byte(header)) {
				addTraceHeader(m, header, fieldValue(member.Value))
			}
		}
	}
	return ""
}

// propertyEscapes undoes the escapes of java.util.Properties.store, for the characters that trace headers may have.
var propertyEscapes = strings.NewReplacer(`\\`, `\`, `\t`, "\t", `\`, "")

// fieldValue returns a JSON string, or the strings of an array as HTTP combines the lines of a header. For other values it returns "".
func fieldValue(value []byte) string {
	if value[0] == '"' {
		return string(jsonscan.Text(value))
	}
	var lines []string
	if json.Unmarshal(value, &lines) != nil {
		return ""
	}
	return strings.Join(lines, ",")
}

// addTraceHeader adds a trace header in lower case, if it has its form and m lacks it.
func addTraceHeader(m *Message, name, text string) {
	name, text = strings.ToLower(name), strings.TrimSpace(text)
	valid := false
	switch name {
	case "traceparent":
		valid = isTraceparent(text)
	case "tracestate", "baggage":
		valid = strings.Contains(text, "=") && !strings.ContainsFunc(text, func(r rune) bool { return r != '\t' && unicode.IsControl(r) })
	}
	if _, known := m.Header(name); valid && !known {
		m.Add(name, []byte(text))
	}
}

// isTraceparent reports whether text has version, trace ID, parent ID and flags. Versions after 00 may add fields.
func isTraceparent(text string) bool {
	const form = "xx-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx-xxxxxxxxxxxxxxxx-xx-"
	if len(text) < len(form)-1 {
		return false
	}
	for i := range len(text) {
		c := text[i]
		ok := '!' <= c && c <= '~' && c != ','
		if i < len(form) {
			ok = c == '-' && form[i] == '-' || form[i] == 'x' && (c-'0' <= 9 || c-'a' <= 5)
		}
		if !ok {
			return false
		}
	}
	version, trace, parent, more := text[:2], text[3:35], text[36:52], text[55:]
	return version != "ff" && (version != "00" || more == "") && strings.Trim(trace, "0") != "" && strings.Trim(parent, "0") != ""
}
