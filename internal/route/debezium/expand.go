package debezium

import "slices"

// expand returns the value of a JSON text, and the schema that Debezium derives from it. keepNulls keeps the members that are null. If
// Debezium can derive no schema, or the value does not fit it, the schema is nil. Both are valid until in is reset.
// asText is string(b), which each caller has already.
func expand(in *scratch, b []byte, asText string, keepNulls bool) (*schema, value) {
	v, ok := parse(in, b, asText)
	if !ok {
		return nil, v
	}
	e := expansion{scratch: in, keepNulls: keepNulls}
	s := e.infer(&v)
	if s == nil || e.failed {
		return nil, v
	}
	if fits := !e.mayDiffer || e.fit(s, &v); !fits {
		return nil, v
	}
	arrange(s, &v)
	return s, v
}

type expansion struct {
	*scratch
	keepNulls, failed bool
	mayDiffer         bool // an element of an array may have another schema than the first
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
	for i := first + 1; i < len(items); i++ {
		switch item := &items[i]; {
		case item.kind == null:
		case item.kind != s.kind, item.kind == array:
			e.mayDiffer = true
		case item.kind == object && !same(s, e.infer(item)):
			e.mayDiffer = true
			differ = true
		}
	}
	if s.kind == object {
		s.required = differ // Debezium forgets "optional" when it merges schemas
	}
	return s
}

func same(a, b *schema) bool {
	if a == b {
		return true
	}
	if a.kind != b.kind || a.required != b.required {
		return false
	}
	if a.kind == array {
		return same(a.items, b.items)
	}
	sameField := func(a, b field) bool { return a.name == b.name && same(a.schema, b.schema) }
	return slices.EqualFunc(a.fields, b.fields, sameField)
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
	next := 0
	for i := range v.items {
		item := &v.items[i]
		of := s.items
		if v.kind == object {
			if place := s.place(item.name, next); place >= 0 {
				of = s.fields[place].schema
				next = place + 1
			} else if e.infer(item) != nil {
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
	if v.kind == array {
		for i := range v.items {
			arrange(s.items, &v.items[i])
		}
		return
	}
	kept := 0
	next := 0
	isSorted := true
	for i := range v.items {
		member := &v.items[i]
		place := s.place(member.name, next)
		if place < 0 || s.fields[place].kind != member.kind {
			continue
		}
		isSorted = isSorted && place >= next
		next = place + 1
		if len(member.items) > 0 {
			arrange(s.fields[place].schema, member)
		}
		if kept < i {
			v.items[kept] = *member
		}
		kept++
	}
	v.items = v.items[:kept]
	if !isSorted {
		slices.SortFunc(v.items, func(a, b value) int { return s.place(a.name, 0) - s.place(b.name, 0) })
	}
}
