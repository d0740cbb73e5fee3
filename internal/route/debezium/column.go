package debezium

import (
	"encoding/base64"
	"encoding/hex"
	"regexp"
	"strconv"
	"strings"
)

// column converts the values of a column, from the text that Postgres prints to a value of
// Kafka Connect with this schema.
type column struct {
	schema
	// read reports false for a text that it cannot convert.
	read func(printed string) (value, bool)
	// zero is read in place of a default that Postgres computes, such as now().
	zero string
}

// A reprinter takes a scalar as Postgres prints it, and returns it as Java does.
type reprinter func(printed string) (string, bool)

// scalar returns a column whose values have one kind. For more, see schema.more.
func scalar(k kind, more, zero string, reprint reprinter) *column {
	read := func(printed string) (value, bool) {
		inJava, ok := reprint(printed)
		return value{kind: k, text: inJava}, ok
	}
	return &column{schema: schema{kind: k, more: more}, read: read, zero: zero}
}

// logical returns the members of a schema that name one of Debezium's logical types.
func logical(name string) string { return `,"name":"io.debezium.` + name + `","version":1` }

func quoted(s string) string { return string(appendString(nil, s)) }

func verbatim(printed string) (string, bool) { return printed, true }

func reprintBool(printed string) (string, bool) {
	return strconv.FormatBool(strings.HasPrefix(printed, "t")), true
}

func reprintInteger(printed string) (string, bool) {
	n, err := strconv.ParseInt(printed, 10, 64)
	return strconv.FormatInt(n, 10), err == nil
}

func reprintFloat4(printed string) (string, bool) { return javaFloat(printed, 32) }

func reprintFloat8(printed string) (string, bool) { return javaFloat(printed, 64) }

// bytea returns the conversion for a value of binary.handling.mode.
func bytea(mode string) *column {
	k := text
	encode := hex.EncodeToString
	switch mode {
	case "bytes":
		k = blob
		encode = func(b []byte) string { return string(b) }
	case "base64":
		encode = base64.StdEncoding.EncodeToString
	}
	return scalar(k, "", "", func(printed string) (string, bool) {
		b, err := hex.DecodeString(strings.TrimPrefix(printed, `\x`))
		return encode(b), err == nil
	})
}

var (
	// arrayElement matches an element with or without quotes. Its group is the text inside them.
	arrayElement = regexp.MustCompile(`(?s)"((?:[^"\\]|\\.)*)"|[^,}]+`)
	arrayEscape  = regexp.MustCompile(`(?s)\\(.)`)
)

// arrayOf returns the conversion for an array with one dimension.
func arrayOf(element *column) *column {
	return &column{schema: schema{kind: array, items: &element.schema}, read: element.readArray}
}

// readArray reads an array whose elements have the type of col.
func (col *column) readArray(printed string) (value, bool) {
	v := value{kind: array}
	_, elements, isArray := strings.Cut(printed, "{") // bounds may precede it
	isNested := strings.HasPrefix(elements, "{")
	if !isArray || isNested {
		return v, false
	}
	for _, match := range arrayElement.FindAllStringSubmatch(elements, -1) {
		item, ok := col.readElement(match[0], match[1])
		v.items = append(v.items, item)
		if !ok {
			return v, false
		}
	}
	return v, true
}

// readElement reads a match of arrayElement.
func (col *column) readElement(element, insideQuotes string) (value, bool) {
	switch {
	case strings.HasPrefix(element, `"`):
		return col.read(arrayEscape.ReplaceAllString(insideQuotes, "$1"))
	case element == "NULL":
		return value{}, true
	}
	return col.read(element)
}

var (
	computedDefault = regexp.MustCompile(`^\(?[\w.]+\(|^(CURRENT_|LOCAL)(DATE|TIME)`)
	literalDefault  = regexp.MustCompile(`'(.*?)'`) // Debezium too cuts 'it''s' at the apostrophe
)

// addDefault writes the default of c into the schema, if Debezium does.
func (col *column) addDefault(c Column) {
	v, hasDefault := col.defaultOf(c)
	if !hasDefault || v.kind == null || v.kind == object {
		return
	}
	asJSON := new(writer).convert(JSON, &col.schema, &v, "")
	col.more += `,"default":` + string(asJSON)
}

// defaultOf returns the default of c as Debezium sees it. Debezium evaluates no expression.
func (col *column) defaultOf(c Column) (value, bool) {
	hasNone := c.Default == "" || strings.HasPrefix(c.Default, "NULL")
	if hasNone || c.Type == "bytea" {
		return value{}, false
	}
	if computedDefault.MatchString(c.Default) {
		return col.read(col.zero)
	}
	if literal := literalDefault.FindStringSubmatch(c.Default); literal != nil {
		return col.read(literal[1])
	}
	return col.read(c.Default)
}
