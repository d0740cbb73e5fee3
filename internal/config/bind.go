package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config/input"
)

const (
	aMapping = "a mapping"
	theFile  = "the file" // what error messages call the YAML root, whose path is ""
)

// binder copies the values of a document into the fields of a Config.
type binder struct{ *document }

// bind decodes the YAML node n, found at path, into v. tag is the struct tag of the field that v represents.
func (d binder) bind(n ast.Node, path string, v reflect.Value, tag reflect.StructTag) {
	switch v.Kind() {
	case reflect.Struct, reflect.Array:
		d.mapping(n, path, v)
	case reflect.Slice:
		d.list(n, path, v)
	case reflect.Map:
		d.texts(n, path, v.Addr().Interface().(*map[string]string))
	case reflect.Pointer:
		switch into := v.Addr().Interface().(type) {
		case **Webhooks:
			bindEndpoints(d, n, path, webhookPath, into)
		case **Queues:
			bindEndpoints(d, n, path, sqsPath, into)
		case **SNSTopics:
			bindEndpoints(d, n, path, snsPath, into)
		case **Secrets:
			d.secrets(n, path, into)
		default: // a section that is nil unless the file has it
			v.Set(reflect.New(v.Type().Elem()))
			setDefaults(v.Elem())
			d.mapping(n, path, v.Elem())
		}
	default:
		d.scalar(n, path, v, tag)
	}
}

func (d binder) mapping(n ast.Node, path string, v reflect.Value) {
	var entries []*ast.MappingValueNode
	switch n := n.(type) {
	case *ast.MappingNode:
		entries = n.Values
	case *ast.NullNode: // an empty YAML section: every key keeps its default
	default:
		d.errorf(path, "must be %s, not %s", aMapping, kind(n))
		return
	}
	isSecret := func(key string) bool {
		return slices.ContainsFunc(fields(v), func(f field) bool { return f.key == key && f.Type() == reflect.TypeFor[Secret]() })
	}
	for _, entry := range d.withoutSecretRests(entries, path, isSecret) {
		d.entry(entry, path, v)
	}
	for _, f := range fields(v) {
		at := join(path, f.key)
		if _, present := d.nodes[at]; !present && f.Kind() == reflect.Struct {
			d.mapping(&ast.NullNode{}, at, f.Value) // report the required keys of an absent section as missing
		}
		if f.required && f.Len() == 0 {
			d.errorf(at, "is required")
		}
	}
}

// withoutSecretRests reports and leaves out the keys that have no value and follow a secret. Inside {}, a comma ends an unquoted text, so such a key
// is probably the rest of the secret, which no error may show.
func (d binder) withoutSecretRests(entries []*ast.MappingValueNode, path string, isSecret func(key string) bool) (kept []*ast.MappingValueNode) {
	var secret ast.Node // the key of the entry before, if that is a secret
	for _, entry := range entries {
		next := entry.Key.GetToken().Next
		if secret != nil && (next == nil || next.Type != token.MappingValueType) {
			name, _ := scalarText(secret)
			d.errorAt(position(entry.Key), "%s is followed by a key without a value: put quotes around a text that has a comma", join(path, name))
			continue
		}
		kept, secret = append(kept, entry), nil
		if name, _ := scalarText(entry.Key); isSecret(name) {
			secret = entry.Key
		}
	}
	return kept
}

// entry decodes one key and value of the YAML mapping at path into the matching field of v. An unknown key is an error.
func (d binder) entry(entry *ast.MappingValueNode, path string, v reflect.Value) {
	name, ok := scalarText(entry.Key)
	if !ok {
		name = entry.Key.GetToken().Value
	}
	if path == "" && strings.HasPrefix(name, extensionPrefix) {
		return
	}
	where := cmp.Or(path, theFile)
	var keys []string
	for _, f := range withTypeHeader(fields(v), v, name) {
		keys = append(keys, f.key)
		if f.key != name {
			continue
		}
		if at := join(path, name); d.isFirst(entry, at, name, where) {
			d.bind(entry.Value, at, f.Value, f.tag)
		}
		return
	}
	d.reportUnknown(position(entry.Key), unknownKey{name: name, section: path, valid: keys})
}

// isFirst records the line and column of a YAML entry's value. If the key is a duplicate, it reports an error instead and returns false.
func (d binder) isFirst(entry *ast.MappingValueNode, at, name, where string) bool {
	if first, present := d.nodes[at]; present {
		d.errorAt(position(entry.Key), "duplicate key %q in %s: it is set already on line %d", name, where, first.keyLine)
		return false
	}
	value := position(entry.Value)
	if _, null := entry.Value.(*ast.NullNode); null {
		value = position(entry.Key)
	}
	value.keyLine = position(entry.Key).line
	d.nodes[at] = value
	return true
}

// texts decodes a YAML mapping with arbitrary keys and string values into *all. If the mapping is empty, *all stays nil.
func (d binder) texts(n ast.Node, path string, all *map[string]string) {
	mapping, ok := n.(*ast.MappingNode)
	if _, null := n.(*ast.NullNode); !ok && !null {
		d.errorf(path, "must be %s, not %s", aMapping, kind(n))
	}
	if !ok {
		return
	}
	for _, entry := range mapping.Values {
		name, _ := scalarText(entry.Key)
		if at := join(path, name); d.isFirst(entry, at, name, path) {
			var text string
			d.scalar(entry.Value, at, reflect.ValueOf(&text).Elem(), "")
			if *all == nil {
				*all = map[string]string{}
			}
			(*all)[name] = text
		}
	}
}

func (d binder) list(n ast.Node, path string, v reflect.Value) {
	if all, ok := v.Addr().Interface().(*[]Messages); ok && n.Type() != ast.SequenceType { // a single entry needs no list
		*all = []Messages{defaults[Messages]()}
		d.mapping(n, path, v.Index(0))
		return
	}
	switch n := n.(type) {
	case *ast.NullNode:
	case *ast.SequenceNode:
		for i, item := range n.Values {
			if len(d.errs) == maxErrors {
				return
			}
			at := fmt.Sprintf("%s[%d]", path, i)
			d.nodes[at] = position(item)
			element := reflect.New(v.Type().Elem()).Elem()
			if element.Kind() == reflect.Struct {
				setDefaults(element)
			}
			d.bind(item, at, element, "")
			v.Set(reflect.Append(v, element))
		}
	default:
		texts, ok := v.Addr().Interface().(*[]string)
		if _, scalar := scalarText(n); !ok || !scalar {
			d.errorf(path, "must be a list, not %s", kind(n))
			return
		}
		var text string // a comma-separated list, accepted because an environment variable cannot hold a YAML list
		d.scalar(n, path, reflect.ValueOf(&text).Elem(), "")
		for item := range strings.SplitSeq(text, ",") {
			d.nodes[fmt.Sprintf("%s[%d]", path, len(*texts))] = d.nodes[path]
			*texts = append(*texts, strings.TrimSpace(item))
		}
	}
}

func (d binder) scalar(n ast.Node, path string, v reflect.Value, tag reflect.StructTag) {
	if _, null := n.(*ast.NullNode); null {
		d.errorf(path, `has no value: give it one, or remove the key`)
		return
	}
	text, ok := scalarText(n)
	if !ok {
		hint := ""
		if kind(n) == aMapping { // inside {}, the YAML parser treats any colon as the end of a key
			hint = ": put quotes around a text that begins with { or has a colon in it"
		}
		want, _ := setScalar(v, "")
		d.errorf(path, "must be %s, not %s%s", want, kind(n), hint)
		return
	}
	if v.Type() != reflect.TypeFor[Secret]() {
		at := d.nodes[path]
		at.text = text
		d.nodes[path] = at
	}
	if strings.HasSuffix(path, replacementKey) { // routingRules.debezium expands it
		v.SetString(text)
		return
	}
	expanded, err := expand(text, d.env)
	if err != nil {
		d.errorf(path, "%v", err)
		return
	}
	if values := strings.Split(tag.Get("enum"), "|"); values[0] != "" && expanded != tag.Get("default") {
		if expanded == "false" && slices.Contains(values, "off") { // Helm, like other readers of YAML 1.1, turns off into false
			expanded = "off"
		}
		if expanded, ok = input.Choice(expanded, values...); !d.must(ok, path, "be one of %s", strings.Join(values, ", ")) {
			return
		}
	}
	want, ok := setScalar(v, expanded)
	d.must(ok, path, "be %s", want)
}

// setScalar parses text into v. want describes the values that v's type accepts, for error messages; ok reports whether text is valid.
func setScalar(v reflect.Value, text string) (want string, ok bool) {
	switch p := v.Addr().Interface().(type) {
	case *string:
		*p = text
		return "a text", true
	case *Secret:
		*p = Secret(text)
		return "a text", true
	case *bool:
		*p, ok = input.Bool(text)
		return "true or false", ok
	case *int:
		n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 15)
		*p = int(n)
		return "a whole number from 0 to 32767", err == nil
	case *Size:
		bytes, ok := input.Size(text)
		*p = Size(bytes)
		return "a size such as 64MiB, 1MB or 1000000", ok
	case *time.Duration:
		*p, ok = input.Duration(text)
		return "a duration of 0s or more such as 500ms, 10s or 2m", ok && *p >= 0
	}
	panic("config: no key can have the type " + v.Type().String())
}

// defaults returns a section of the configuration in which no key is set.
func defaults[T any]() (section T) {
	setDefaults(reflect.ValueOf(&section).Elem())
	return section
}

// setDefaults recursively sets the fields of v to the values of their `default` struct tags.
func setDefaults(v reflect.Value) {
	for _, f := range fields(v) {
		if f.Kind() == reflect.Struct || f.Kind() == reflect.Array {
			setDefaults(f.Value)
		} else if text, ok := f.tag.Lookup("default"); ok {
			if _, ok := setScalar(f.Value, text); !ok {
				panic("config: bad default of " + f.key)
			}
		}
	}
}

// field is a struct field or array element that has its own YAML key.
type field struct {
	reflect.Value
	key      string
	required bool
	tag      reflect.StructTag
}

// fields returns the fields of the struct v that have a YAML key. If v is a Columns array, it returns the elements.
func fields(v reflect.Value) (all []field) {
	if v.Kind() == reflect.Array {
		for role, column := range decode.DefaultColumns() {
			all = append(all, field{Value: v.Index(role), key: decode.Roles[role].Name, tag: reflect.StructTag(`default:"` + column.Name + `"`)})
		}
		return all
	}
	for i := range v.NumField() {
		if v.Type().Field(i).Anonymous {
			all = append(all, fields(v.Field(i))...)
		}
		tag := v.Type().Field(i).Tag
		if key, option, _ := strings.Cut(tag.Get("yaml"), ","); key != "" {
			all = append(all, field{v.Field(i), key, option == "required", tag})
		}
	}
	return all
}

func join(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}

// scalarText returns a YAML scalar as it was written, so that a string option may look like a number or a boolean.
func scalarText(n ast.Node) (string, bool) {
	switch n := n.(type) {
	case *ast.StringNode:
		return n.Value, true
	case *ast.MappingNode:
		return colonText(n)
	case *ast.LiteralNode:
		return n.Value.Value, true
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.InfinityNode, *ast.NanNode:
		return n.GetToken().Value, true
	}
	return "", false
}

// colonText returns a text such as host:9092 in a list inside {}. The parser takes it for a mapping, although YAML wants a space after a key.
func colonText(n *ast.MappingNode) (string, bool) {
	if len(n.Values) != 1 || n.Start.Type == token.MappingStartType {
		return "", false
	}
	key, isKey := scalarText(n.Values[0].Key)
	value, isValue := scalarText(n.Values[0].Value)
	return key + ":" + value, isKey && isValue && strings.HasPrefix(n.Values[0].Value.GetToken().Origin, value)
}

func kind(n ast.Node) string {
	switch n.(type) {
	case *ast.MappingNode:
		return aMapping
	case *ast.SequenceNode:
		return "a list"
	case *ast.TagNode:
		return "a YAML tag: remove it, or put a text that begins with ! in quotes"
	}
	return "a text"
}

func position(n ast.Node) node {
	if mapping, ok := n.(*ast.MappingNode); ok && !mapping.IsFlowStyle && len(mapping.Values) > 0 {
		n = mapping.Values[0].Key
	}
	return positionOf(n.GetToken())
}

// positionOf returns the line and column of t. If the parser supplied no token or no position, it returns the start of the file.
func positionOf(t *token.Token) node {
	if t == nil || t.Position == nil {
		return node{line: 1, column: 1}
	}
	return node{line: t.Position.Line, column: t.Position.Column}
}

// secrets is texts for a mapping of secrets.
func (d binder) secrets(n ast.Node, path string, into **Secrets) {
	if mapping, ok := n.(*ast.MappingNode); ok {
		whole := *mapping
		whole.Values = d.withoutSecretRests(mapping.Values, path, func(string) bool { return true })
		n = &whole
	}
	var texts map[string]string
	d.texts(n, path, &texts)
	if len(texts) == 0 {
		return
	}
	all := Secrets{}
	for name, text := range texts {
		all[name] = Secret(text)
	}
	*into = &all
}
