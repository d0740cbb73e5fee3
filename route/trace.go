package route

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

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
	var members map[string]json.RawMessage
	if json.Unmarshal(value, &members) != nil {
		return ""
	}
	names := slices.Sorted(maps.Keys(members))
	for _, header := range []string{"baggage", "traceparent", "tracestate"} {
		for _, name := range slices.Backward(names) { // lower case first
			if strings.EqualFold(name, header) {
				addTraceHeader(m, header, fieldValue(members[name]))
			}
		}
	}
	return ""
}

// propertyEscapes undoes the escapes of java.util.Properties.store, for the characters that trace headers may have.
var propertyEscapes = strings.NewReplacer(`\\`, `\`, `\t`, "\t", `\`, "")

// fieldValue returns a JSON string, or the strings of an array as HTTP combines the lines of a header. For other values it returns "".
func fieldValue(value json.RawMessage) (text string) {
	var lines []string
	if json.Unmarshal(value, &text) != nil && json.Unmarshal(value, &lines) == nil {
		return strings.Join(lines, ",")
	}
	return text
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

// traceparent matches version, trace ID, parent ID and flags. Versions after 00 may add fields.
var traceparent = regexp.MustCompile(`^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-[!-+--~]*)?$`)

func isTraceparent(text string) bool {
	if !traceparent.MatchString(text) {
		return false
	}
	version, trace, parent, more := text[:2], text[3:35], text[36:52], text[55:]
	return version != "ff" && (version != "00" || more == "") && strings.Trim(trace, "0") != "" && strings.Trim(parent, "0") != ""
}
