package saga

import (
	"cmp"
	"encoding/json"
	"reflect"
	"strings"
)

// shape is what the step's type says about a value, and JSON does not: whether it is a struct or a map, and which members it declares.
type shape struct {
	goType  reflect.Type // without pointers; nil if it is not known, as in an interface
	pointer bool

	// These are filled on first use, because a type may be recursive.
	fields map[string]*shape // by the JSON name, and by that name in lower case
	inner  *shape
}

func newShape(t reflect.Type) *shape {
	s := &shape{pointer: t.Kind() == reflect.Pointer}
	if s.pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Interface {
		s.goType = t
	}
	return s
}

func (s *shape) kind() reflect.Kind {
	if s.goType == nil {
		return reflect.Invalid
	}
	return s.goType.Kind()
}

// member returns the shape of an object's member, and whether it is the field of a struct.
func (s *shape) member(name string) (inner *shape, isField bool) {
	if s.kind() != reflect.Struct {
		return s.element(), false
	}
	if s.fields == nil {
		s.fields = fieldsOf(s.goType)
	}
	if field := s.fields[name]; field != nil {
		return field, true
	}
	if field := s.fields[strings.ToLower(name)]; field != nil {
		return field, true
	}
	return s.element(), false
}

// element returns the shape of an array's elements or a map's values.
func (s *shape) element() *shape {
	if s.inner != nil {
		return s.inner
	}
	switch s.kind() {
	case reflect.Array, reflect.Slice, reflect.Map:
		s.inner = newShape(s.goType.Elem())
	default:
		s.inner = &shape{}
	}
	return s.inner
}

func fieldsOf(t reflect.Type) map[string]*shape {
	fields := map[string]*shape{}
	for _, field := range reflect.VisibleFields(t) {
		tag := field.Tag.Get("json")
		name, _, _ := strings.Cut(tag, ",")
		inner := newShape(field.Type)
		flattened := field.Anonymous && name == "" && inner.kind() == reflect.Struct
		if flattened || tag == "-" || !field.IsExported() {
			continue
		}
		name = cmp.Or(name, field.Name)
		lower := strings.ToLower(name)
		fields[name] = inner
		fields[lower] = cmp.Or(fields[lower], inner)
	}
	return fields
}

// isZero also knows the zero values that are written as text, such as those of a time or a UUID.
func (s *shape) isZero(value any) bool {
	text, _ := value.(string)
	mayBeZeroText := text != "" && s.goType != nil && !s.pointer
	if !mayBeZeroText {
		return isZero(value)
	}
	decoded := reflect.New(s.goType)
	if json.Unmarshal([]byte(textOf(text)), decoded.Interface()) != nil {
		return false
	}
	if custom, ok := decoded.Interface().(interface{ IsZero() bool }); ok {
		return custom.IsZero()
	}
	return decoded.Elem().IsZero()
}

// tellsApart reports whether two spellings of a name cannot be confused: they are equal, keys of a map, or two fields of a struct.
func (s *shape) tellsApart(name, other string) bool {
	if name == other || s.kind() == reflect.Map {
		return true
	}
	field, isField := s.member(name)
	otherField, otherIsField := s.member(other)
	return isField && otherIsField && field != otherField
}
