package config

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// Changed returns the YAML keys in which two values of this package's struct types differ. It does not look into lists and mappings, and names no value.
func Changed[T any](a, b T) []string { return changed(reflect.ValueOf(a), reflect.ValueOf(b), "") }

// derivedFrom has the keys from which parsing derives fields that have none.
var derivedFrom = map[string]string{"Patterns": "outbox", "PrefixGiven": "messages"}

func changed(a, b reflect.Value, prefix string) (keys []string) {
	for i := range a.NumField() {
		f := a.Type().Field(i)
		key, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		switch {
		case !f.IsExported(), same(a.Field(i), b.Field(i)):
		case f.Anonymous && key == "":
			keys = append(keys, changed(a.Field(i), b.Field(i), prefix)...)
		case key == "":
			keys = append(keys, prefix+cmp.Or(derivedFrom[f.Name], strings.ToLower(f.Name)))
		case f.Type.Kind() == reflect.Struct:
			keys = append(keys, changed(a.Field(i), b.Field(i), prefix+key+".")...)
		default:
			keys = append(keys, prefix+key)
		}
	}
	return slices.Compact(keys)
}

// same is reflect.DeepEqual, except that it skips what parsing has compiled: fields that are not exported, or have the tag json:"-".
func same(a, b reflect.Value) bool {
	switch a.Kind() {
	case reflect.Struct:
		for i := range a.NumField() {
			if f := a.Type().Field(i); f.IsExported() && f.Tag.Get("json") != "-" && !same(a.Field(i), b.Field(i)) {
				return false
			}
		}
		return true
	case reflect.Slice:
		for i := range min(a.Len(), b.Len()) {
			if !same(a.Index(i), b.Index(i)) {
				return false
			}
		}
		return a.Len() == b.Len()
	}
	return reflect.DeepEqual(a.Interface(), b.Interface())
}
