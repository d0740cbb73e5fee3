package debezium

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/walferry/walferry/decode"
)

// Column is what Postgres' catalog says about a column.
type Column struct {
	Type     string // pg_type.typname; of a domain's base type, or of an array's elements
	Modifier int32  // the type modifier, or -1
	Array    bool
	Labels   []string // of an enum, in their order
	NotNull  bool
	Default  string // an SQL expression, or ""
}

// column converts the values of a column.
type column struct {
	schema
	read func(text string) (value, bool) // takes a value as Postgres prints it
	zero string                          // what stands in the schema for a default that Postgres computes
}

// logical returns the members of a schema that name one of Debezium's logical types.
func logical(name string) string { return `,"name":"io.debezium.` + name + `","version":1` }

func quoted(s string) string { return string(appendString(nil, s)) }

func scalar(k kind, more, zero string, read func(string) (string, bool)) *column {
	return &column{schema{kind: k, more: more}, func(s string) (value, bool) {
		s, ok := read(s)
		return value{kind: k, text: s}, ok
	}, zero}
}

func verbatim(s string) (string, bool) { return s, true }

func whole(s string) (string, bool) {
	n, err := strconv.ParseInt(s, 10, 64)
	return strconv.FormatInt(n, 10), err == nil
}

func (o *Options) column(c Column) *column {
	col := o.element(c)
	if c.Array {
		col = arrayOf(col)
	} else if v, ok := col.defaultOf(c); ok && v.kind != null && v.kind != object {
		col.more += `,"default":` + string(new(writer).convert(JSON, &col.schema, &v, ""))
	}
	col.required = c.NotNull
	return col
}

// element returns the conversion for the type of c. A type that it does not know is text.
func (o *Options) element(c Column) *column {
	if len(c.Labels) > 0 {
		return scalar(text, logical("data.Enum")+`,"parameters":{"allowed":`+quoted(strings.Join(c.Labels, ","))+"}", "", verbatim)
	}
	switch c.Type {
	case "bool":
		return scalar(boolean, "", "f", func(s string) (string, bool) { return strconv.FormatBool(strings.HasPrefix(s, "t")), true })
	case "int2":
		return scalar(short, "", "0", whole)
	case "int4":
		return scalar(integer, "", "0", whole)
	case "int8", "oid":
		return scalar(long, "", "0", whole)
	case "float4":
		return scalar(float, "", "0", func(s string) (string, bool) { return javaFloat(s, 32) })
	case "float8":
		return scalar(double, "", "0", func(s string) (string, bool) { return javaFloat(s, 64) })
	case "numeric":
		return o.numeric(c.Modifier)
	case "bytea":
		return o.bytea()
	case "json", "jsonb":
		return scalar(text, logical("data.Json"), "{}", verbatim)
	case "xml":
		return scalar(text, logical("data.Xml"), "", verbatim)
	case "uuid":
		return scalar(text, logical("data.Uuid"), "00000000-0000-0000-0000-000000000000", verbatim)
	}
	if col := temporal(c); col != nil {
		return col
	}
	return scalar(text, "", "", verbatim)
}

func (o *Options) bytea() *column {
	k, encode := text, hex.EncodeToString
	switch o.binaries {
	case "bytes":
		k, encode = blob, func(b []byte) string { return string(b) }
	case "base64":
		encode = base64.StdEncoding.EncodeToString
	}
	return scalar(k, "", "", func(s string) (string, bool) {
		b, err := hex.DecodeString(strings.TrimPrefix(s, `\x`))
		return encode(b), err == nil
	})
}

var finite = regexp.MustCompile(`^-?\d+(\.\d+)?$`)

func (o *Options) numeric(modifier int32) *column {
	precision, scale := (modifier-4)>>16, int(modifier-4)&0x7ff
	switch {
	case o.decimals == "double":
		return o.element(Column{Type: "float8"})
	case o.decimals == "string":
		special := strings.NewReplacer(notANumber, "NAN", "-Infinity", "NEGATIVE_INFINITY", "Infinity", "POSITIVE_INFINITY")
		return scalar(text, "", "0", func(s string) (string, bool) { return special.Replace(s), true })
	case modifier >= 0 && scale <= 1000: // larger numbers stand for negative scales
		const more = `,"name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"%d","connect.decimal.precision":"%d"}`
		return &column{schema{kind: decimal, more: fmt.Sprintf(more, scale, precision)}, func(s string) (value, bool) {
			if !finite.MatchString(s) {
				return value{}, true
			}
			digits, fraction, _ := strings.Cut(s, ".") // a default may have fewer digits than the scale
			return value{kind: decimal, text: strings.TrimSuffix(digits+"."+(fraction + strings.Repeat("0", scale))[:scale], ".")}, true
		}, "0"}
	}
	c := &column{schema: schema{kind: object, more: logical("data.VariableScaleDecimal") + `,"doc":"Variable scaled decimal"`}}
	c.add("scale", &schema{kind: integer, required: true})
	c.add("value", &schema{kind: blob, required: true})
	c.read = func(s string) (value, bool) {
		if !finite.MatchString(s) {
			return value{}, true
		}
		digits, fraction, _ := strings.Cut(s, ".")
		fraction = strings.TrimRight(fraction, "0")
		return value{kind: object, items: []value{
			{kind: integer, name: "scale", text: strconv.Itoa(len(fraction))}, {kind: blob, name: "value", text: string(unscaled(digits + fraction))},
		}}, true
	}
	return c
}

var (
	arrayElement = regexp.MustCompile(`(?s)"((?:[^"\\]|\\.)*)"|[^,}]+`)
	arrayEscape  = regexp.MustCompile(`(?s)\\(.)`)
)

// arrayOf returns the conversion for an array with one dimension.
func arrayOf(element *column) *column {
	return &column{schema: schema{kind: array, items: &element.schema}, read: func(s string) (value, bool) {
		v := value{kind: array}
		_, s, ok := strings.Cut(s, "{")
		if !ok || strings.HasPrefix(s, "{") {
			return v, false
		}
		for _, match := range arrayElement.FindAllStringSubmatch(s, -1) {
			var item value
			if match[0][0] == '"' {
				item, ok = element.read(arrayEscape.ReplaceAllString(match[1], "$1"))
			} else if match[0] != "NULL" {
				item, ok = element.read(match[0])
			}
			v.items = append(v.items, item)
			if !ok {
				break
			}
		}
		return v, ok
	}}
}

var (
	computedDefault = regexp.MustCompile(`^\(?[\w.]+\(|^(CURRENT_|LOCAL)(DATE|TIME)`)
	literalDefault  = regexp.MustCompile(`'(.*?)'`) // Debezium too cuts 'it''s' at the apostrophe
)

// defaultOf returns the default that Debezium writes into the schema of a column. Debezium evaluates no expression.
func (col *column) defaultOf(c Column) (value, bool) {
	switch literal := literalDefault.FindStringSubmatch(c.Default); {
	case c.Default == "" || strings.HasPrefix(c.Default, "NULL") || c.Type == "bytea":
		return value{}, false
	case computedDefault.MatchString(c.Default):
		return col.read(col.zero)
	case literal != nil:
		return col.read(literal[1])
	}
	return col.read(c.Default)
}

// Assume describes the columns of a table without a catalog. It takes the id, the key and the type as NOT NULL, as they are in Debezium's
// own table. known is false if a column's type is not one of the common ones that are built into Postgres; such a column is text.
func Assume(l *decode.Layout) (columns []Column, known bool) {
	names := map[uint32]string{
		0: "missing", 16: "bool", 17: "bytea", 20: "int8", 21: "int2", 23: "int4", 25: "text", 114: "json", 700: "float4", 701: "float8", 1042: "bpchar",
		1043: "varchar", 1082: "date", 1083: "time", 1114: "timestamp", 1184: "timestamptz", 1700: "numeric", 2950: "uuid", 3802: "jsonb",
	}
	known = true
	for i, t := range l.Types {
		columns = append(columns, Column{Type: names[t.OID], Modifier: t.Modifier, NotNull: i < decode.RolePayload})
		known = known && names[t.OID] != ""
	}
	return columns, known
}
