package compat

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
)

func parseJSON[T any](t *testing.T, text string) (value T) {
	t.Helper()
	check(t, json.Unmarshal([]byte(text), &value))
	return value
}

// withoutFields removes members from a JSON object.
func withoutFields(t *testing.T, object string, names ...string) string {
	t.Helper()
	members := parseJSON[map[string]json.RawMessage](t, object)
	maps.DeleteFunc(members, func(name string, _ json.RawMessage) bool { return slices.Contains(names, name) })
	return string(must(json.Marshal(members))(t))
}

// replaced returns a copy of value in whose JSON each old text is replaced with the new one that follows it.
func replaced[T any](t *testing.T, value T, oldAndNew ...string) T {
	t.Helper()
	text := string(must(json.Marshal(value))(t))
	return parseJSON[T](t, strings.NewReplacer(oldAndNew...).Replace(text))
}
