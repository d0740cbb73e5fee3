package debezium

import "slices"

// expand returns the value of a JSON text, and the schema that Debezium derives from it. keepNulls keeps the members that are null. If
// Debezium can derive no schema, or the value does not fit it, the schema is nil. Both are valid until in is reset.
func expand(in *scratch, b []byte, keepNulls bool) (*schema, value) {
	v, ok := parse(&in.values, b)
	if !ok {
		return nil, v
	}
	e := expansion{scratch: in, keepNulls: keepNulls}
	s := e.infer(&v)
	if s == nil || e.failed || !e.fit(s, &v) {
		return nil, v
	}
	arrange(s, &v)
	return s, v
}

type expansion struct {
	*scratch
	keepNulls, failed bool
}

// scalars are schemas that all payloads share, so they must not be changed.
var scalars = [object + 1]*schema{text: {kind: text}, boolean: {kind: boolean}, integer: {kind: integer}, long: {kind: long}, double: {kind: double}}

// infer returns the schema of v, or nil for a value that is dropped. The first element of an array stands for all; fit adds the fields of
// the others.
func (e *expansion) infer(v *value) *schema {
	if v.inferred != nil || v.kind == null && !e.keepNulls || v.kind == array && len(v.items) == 0 {
		return v.inferred
	}
	if v.inferred = scalars[v.kind]; v.inferred != nil {
		return v.inferred
	}
	s := &e.schemas.take(1)[0]
	s.kind, s.pathName = v.kind, v.kind == object
	v.inferred = s
	if v.kind == array {
		s.items = e.element(v.items)
		return s
	}
	s.fields = e.fields.take(len(v.items))[:0]
	for i := range v.items {
		if member := &v.items[i]; e.infer(member) != nil {
			s.add(member.name, member.inferred)
			e.failed = e.failed || member.name == ""
		}
	}
	return s
}

// element returns the schema for the elements of an array.
func (e *expansion) element(items []value) *schema {
	first := max(0, slices.IndexFunc(items, func(v value) bool { return v.kind != null }))
	s := e.infer(&items[first])
	if s == nil {
		e.failed = true
		return &schema{}
	}
	differ := false
	for i := first + 1; i < len(items) && s.kind == object; i++ {
		if items[i].kind == object && !same(s, e.infer(&items[i])) {
			differ = true
		}
	}
	if s.kind == object {
		s.required = differ // Debezium forgets "optional" when it merges schemas
	}
	return s
}

func same(a, b *schema) bool {
	return a.kind == b.kind && a.required == b.required && (a.kind != array || same(a.items, b.items)) &&
		slices.EqualFunc(a.fields, b.fields, func(a, b field) bool { return a.name == b.name && same(a.schema, b.schema) })
}

// fit reports whether v has the types that s says. It adds the fields that s lacks, at any depth; Debezium loses some of them.
func (e *expansion) fit(s *schema, v *value) bool {
	if v.kind == null {
		return !s.required
	}
	if s.kind == null { // so far there were only nulls in this place
		if e.infer(v) == nil {
			return false
		}
		*s = *v.inferred
	}
	if s.kind != v.kind {
		return false
	}
	for i := range v.items {
		item, of := &v.items[i], s.items
		if v.kind == object {
			if of = s.field(item.name); of == nil && e.infer(item) != nil {
				of = item.inferred
				s.add(item.name, of)
			}
		}
		if e.failed || of != nil && !e.fit(of, item) {
			return false
		}
	}
	return true
}

// arrange puts the members of all objects in v into the order of their schema's fields, and removes those that have no field.
func arrange(s *schema, v *value) {
	if v.kind == object {
		v.items = slices.DeleteFunc(v.items, func(member value) bool {
			of := s.field(member.name)
			return of == nil || of.kind != member.kind
		})
		slices.SortFunc(v.items, func(a, b value) int { return s.place(a.name) - s.place(b.name) })
	}
	for i := range v.items {
		if v.kind == object {
			arrange(s.field(v.items[i].name), &v.items[i])
		} else {
			arrange(s.items, &v.items[i])
		}
	}
}
