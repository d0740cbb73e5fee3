//go:build debezium

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
)

// payloads generates JSON. The name of a member chooses its type, so that the objects of an array mostly fit together.
type payloads struct {
	*rand.Rand
	wild bool // also generate what Debezium refuses, loses, or does not expand
}

func (p payloads) pick(from ...string) string { return from[p.IntN(len(from))] }

func (p payloads) next() string {
	if p.wild && p.IntN(10) == 0 {
		return p.pick("", " \n", "{", `{"a":1} x`, ` {"a":1}`, "[1]", "[]", "plain", `{"a":1,"b":2,"a":"x"}`, `{"":null}`, `{"a":"\ud83d."}`,
			`{"a":12345678901234567890}`, `{"a":01}`, `{"a":[null]}`, `{"a":[[1],[],null]}`, `{"a":[{"b":[1]},{"b":[2],"c":1}]}`,
			`{"a":[{"b":[{"c":1}]},{"b":[{"d":1}]}]}`, `{"a":[[{"b":{"c":1}}]]}`)
	}
	return p.value("o", 0)
}

func (p payloads) value(kind string, depth int) string {
	if p.wild && depth > 0 && p.IntN(40) == 0 {
		kind = p.pick("n", "n", "i", "d", "s")
	}
	var items []string
	switch kind[0] {
	case 'o':
		kinds := []string{"i", "l", "d", "s ä", "b", "n", "as", "ad", "aai", "o", "ao", "ar"}
		for _, k := range kinds[:len(kinds)-3*min(1, depth/4)] {
			if p.IntN(3+depth) == 0 && (p.wild || k != "ao") {
				items = append(items, fmt.Sprintf("%q: %s", k, p.value(k, depth+1)))
			}
		}
		return "{" + strings.Join(items, ", ") + "}"
	case 'r':
		return `{"z":` + p.value("i", depth) + `,"a":` + p.value("s", depth) + "}"
	case 'a':
		for range p.IntN(4) {
			items = append(items, p.value(kind[1:], depth+1))
		}
		return "[" + strings.Join(items, ",") + "]"
	case 'i':
		return fmt.Sprint(int32(p.Uint32()) >> p.IntN(32))
	case 'l':
		return fmt.Sprint(int64(p.Uint64()))
	case 'd':
		return p.pick(fmt.Sprintf("%.*e", p.IntN(20), p.NormFloat64()*math.Pow10(p.IntN(60)-30)), fmt.Sprintf("%.2f", p.Float64()*100),
			p.pick("1e400", "-0.0", "5e-324", "2e23", "1E7", "0.001"))
	case 's':
		return `"` + p.pick("", "x", `\"\\\/`, "🚀한", `\u001b\n`) + p.pick("", "<&>", `\ud83d\ude80`, `\u2028\u007f`, "NaN") + `"`
	case 'b':
		return p.pick("true", "false")
	}
	return "null"
}

// losesFields reports whether the JSON of Debezium is that of walferry without some members.
func losesFields(theirs, ours []byte) bool {
	var a, b map[string]any
	if json.Unmarshal(theirs, &a) != nil || json.Unmarshal(ours, &b) != nil {
		return false
	}
	delete(a, "schema")
	delete(b, "schema")
	return isPart(a, b) && !reflect.DeepEqual(a, b)
}

func isPart(part, whole any) bool {
	switch part := part.(type) {
	case map[string]any:
		members, ok := whole.(map[string]any)
		for name := range part {
			member, has := members[name]
			ok = ok && has && isPart(part[name], member)
		}
		return ok
	case []any:
		items, ok := whole.([]any)
		return ok && slices.EqualFunc(part, items, isPart)
	}
	return part == whole
}

// losesFieldsOfText reports whether walferry has sent the payload as text, and Debezium's JSON lacks a member of it. Debezium can expand such a
// payload only because it loses the members that it would fail at.
func losesFieldsOfText(theirs, ours []byte) bool {
	text, isText := payloadOf(ours).(string)
	expanded, isExpanded := payloadOf(theirs).(map[string]any)
	return isText && isExpanded && lacksMember(expanded, payloadOf([]byte(text)))
}

// payloadOf parses a value, and leaves out its schema if it has one. It returns nil unless the value is JSON.
func payloadOf(value []byte) (payload any) {
	decoder := json.NewDecoder(bytes.NewReader(value))
	decoder.UseNumber() // some numbers are too large for a float64
	if decoder.Decode(&payload) != nil {
		return nil
	}
	if members, _ := payload.(map[string]any); members["schema"] != nil {
		return members["payload"]
	}
	return payload
}

// lacksMember reports whether whole has, at any depth, a member with a value that part does not have at all.
func lacksMember(part, whole any) bool {
	switch whole := whole.(type) {
	case map[string]any:
		members, _ := part.(map[string]any)
		for name, member := range whole {
			if theirs, has := members[name]; member != nil && (!has || lacksMember(theirs, member)) {
				return true
			}
		}
	case []any:
		items, _ := part.([]any)
		for i := range min(len(items), len(whole)) {
			if lacksMember(items[i], whole[i]) {
				return true
			}
		}
	}
	return false
}
