package config

import (
	"reflect"

	"github.com/walferry/walferry/decode"
)

// typeHeaderKey is no option. The example files up to 0.10.0 have it with an empty value, which is accepted.
const typeHeaderKey = "type_header"

// withTypeHeader adds the field for typeHeaderKey to those of a table or a prefix, if the file has that key.
func withTypeHeader(all []field, section reflect.Value, key string) []field {
	if key != typeHeaderKey || section.Kind() != reflect.Struct {
		return all
	}
	if value := section.FieldByName("TypeHeader"); value.IsValid() {
		return append(all, field{Value: value, key: key})
	}
	return all
}

// typeHeader refuses a value of typeHeaderKey, and says what replaces it.
func (d routingRules) typeHeader(path string, r *Routing) {
	column := r.Columns[decode.RoleType]
	hasEffect := column != "" && r.Headers[r.TypeHeader] != column
	switch {
	case r.TypeHeader == "":
	case hasEffect && r.DebeziumOptions == nil:
		d.errorf(path, "is no longer an option: replace it with headers: {%q: %q}, beside any other headers", r.TypeHeader, column)
	default:
		d.errorf(path, "is no longer an option: remove it")
	}
}
