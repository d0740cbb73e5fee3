package route

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/jsondepth"
	"github.com/walferry/walferry/internal/lib/jsonscan"
)

// RoleSteps returns the steps that apply the columns with a role other than the standard ones. A NULL changes nothing. No column can add a
// header that is named positionHeader.
func RoleSteps(columns decode.Columns, positionHeader string) (steps []Step) {
	effects := map[string]func(m *Message, value []byte) (problem string){
		"partition":    setPartition,
		"timestamp":    setTime,
		"tracecontext": addTrace,
		"headers": func(m *Message, value []byte) string {
			if jsonscan.IsEmptyMap(value) {
				return ""
			}
			return addMembers(m, value, func(name string) bool { return name != positionHeader && !strings.HasPrefix(name, "walferry-") })
		},
	}
	for i, role := range decode.Roles {
		effect, name := effects[role.Name], columns[i].Name
		if effect == nil || name == "" {
			continue
		}
		steps = append(steps, func(_ context.Context, m *Message, ev *decode.Event) error {
			if value := ev.Value(i); value != nil {
				if problem := effect(m, value); problem != "" {
					return InColumn(ev, i, Reject(Invalid, "%s %s", name, problem))
				}
			}
			return nil
		})
	}
	return steps
}

func setPartition(m *Message, value []byte) string {
	n, err := strconv.ParseUint(string(value), 10, 31)
	if err != nil {
		return "is not the number of a partition"
	}
	m.Partition = int32(n)
	return ""
}

// timeLayouts are the forms in which Postgres prints a timestamptz, a timestamp and a date, as text and in JSON. Each may have a fraction.
var timeLayouts = []string{time.DateTime + "Z07", time.DateTime, time.RFC3339, "2006-01-02T15:04:05", time.DateTime + "Z07:00", time.DateOnly}

// setTime takes a time without a zone as UTC, and a number as milliseconds since 1970.
func setTime(m *Message, value []byte) string {
	text := string(value)
	if !strings.Contains(text, "-") {
		if ms, err := strconv.ParseUint(text, 10, 47); err == nil { // in 47 bits, a time in microseconds does not pass for milliseconds
			m.Time = time.UnixMilli(int64(ms))
			return ""
		}
	}
	for _, layout := range timeLayouts {
		if at, err := time.Parse(layout, text); err == nil {
			m.Time = at
			return ""
		}
	}
	return "is neither a time nor a number of milliseconds"
}

// Sinks limit their memory by the bytes of values. So the number of headers from a JSON object, and the bytes of their names, need limits too.
const maxMembers, maxNames = 64, 2048

// addMembers adds the wanted members of a JSON object as headers, in the order of their names. A string is sent as its text, null is left
// out, and any other value is sent as JSON. A header that m has already is kept.
func addMembers(m *Message, object []byte, wanted func(name string) bool) string {
	var room [8]jsonscan.Member
	members, ok := jsonscan.Members(room[:], object)
	if !ok {
		return jsondepth.Reason(object, "is not a JSON object")
	}
	names := 0
	for _, member := range members {
		names += len(member.Name)
	}
	if len(members) > maxMembers || names > maxNames {
		return fmt.Sprintf("has more than %d members, or their names have more than %d bytes", maxMembers, maxNames)
	}
	for _, member := range members {
		name, value := string(member.Name), member.Value
		switch _, has := m.Header(name); {
		case has, !wanted(name), value[0] == 'n':
		case value[0] == '"':
			m.Add(name, jsonscan.Text(value))
		default:
			m.Add(name, value)
		}
	}
	return ""
}

// EmptyAsTombstone is a Step that makes a tombstone of a payload without bytes.
func EmptyAsTombstone(_ context.Context, m *Message, _ *decode.Event) error {
	if len(m.Value) == 0 {
		m.Value = nil
	}
	return nil
}

// NoTombstone is a Step that gives a tombstone an empty value, so that Kafka does not delete its key from a compacted topic.
func NoTombstone(_ context.Context, m *Message, _ *decode.Event) error {
	if m.Value == nil {
		m.Value = []byte{}
	}
	return nil
}
