package debezium

import (
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

// kind is a type of Kafka Connect.
type kind uint8

const (
	null kind = iota
	text
	boolean
	short
	integer
	long
	float
	double
	blob
	decimal
	array
	object
)

// String returns the name of the type in a schema that JsonConverter writes.
func (k kind) String() string {
	return [...]string{"bytes", "string", "boolean", "int16", "int32", "int64", "float", "double", "bytes", "bytes", "array", "struct"}[k]
}

// value is a value of Kafka Connect. The zero value is null.
type value struct {
	kind     kind
	name     string  // set if the value is a member of an object
	text     string  // a scalar as Java prints it; a blob's bytes; a decimal without an exponent
	items    []value // of an array or object
	inferred *schema // caches the result of infer
}

// schema is a schema of Kafka Connect.
type schema struct {
	kind     kind
	required bool
	pathName bool   // the schema is named after its place in the payload, such as payload.order.lines
	more     string // further members of the schema's JSON, each with a comma before it: name, version, parameters, default
	items    *schema
	fields   []field
	index    map[string]int // into fields, by name; search makes and extends it
}

type field struct {
	name string
	*schema
}

func (s *schema) add(name string, of *schema) { s.fields = append(s.fields, field{name, of}) }

// few is how many names are found faster without a hash table.
const few = 16

// place returns the index of a field, or -1. It looks at the index likely first.
func (s *schema) place(name string, likely int) int {
	if likely < len(s.fields) && s.fields[likely].name == name {
		return likely
	}
	return s.search(name)
}

func (s *schema) search(name string) int {
	if len(s.fields) <= few {
		return slices.IndexFunc(s.fields, func(f field) bool { return f.name == name })
	}
	if s.index == nil {
		s.index = make(map[string]int, len(s.fields))
	}
	for i := len(s.index); i < len(s.fields); i++ {
		s.index[s.fields[i].name] = i
	}
	if i, ok := s.index[name]; ok {
		return i
	}
	return -1
}

// javaFloat returns a number as Double.toString or Float.toString print it since Java 19.
func javaFloat(number string, bits int) (string, bool) {
	f, err := strconv.ParseFloat(number, bits)
	switch size := math.Abs(f); {
	case math.IsNaN(f):
		return notANumber, true
	case math.IsInf(f, 1):
		return "Infinity", true
	case math.IsInf(f, -1):
		return "-Infinity", true
	case size < 1e7 && f == math.Trunc(f):
		return strconv.FormatFloat(f, 'f', 1, bits), err == nil
	case size < 1e7 && size >= 1e-3:
		return strconv.FormatFloat(f, 'f', -1, bits), true
	}
	if number = strconv.FormatFloat(f, 'E', -1, bits); !strings.Contains(number, ".") {
		number = strconv.FormatFloat(f, 'E', 1, bits)
	}
	digits, exponent, _ := strings.Cut(number, "E")
	n, _ := strconv.Atoi(exponent)
	return digits + "E" + strconv.Itoa(n), true
}

const notANumber = "NaN"

// javaDecimal returns a decimal number as BigDecimal.toString prints it: with an exponent if it is less than a millionth.
func javaDecimal(number string) string {
	sign, fraction, _ := strings.Cut(number, "0.")
	if sign != "" && sign != "-" || len(fraction) <= 6 || !strings.HasPrefix(fraction, "000000") {
		return number
	}
	digits := strings.TrimLeft(fraction, "0")
	if digits == "" {
		digits = "0"
	}
	return sign + strings.TrimSuffix(digits[:1]+"."+digits[1:], ".") + "E" + strconv.Itoa(len(digits)-1-len(fraction))
}

// unscaled returns the digits of a valid decimal number as a big-endian integer in two's complement.
func unscaled(number string) []byte {
	n := new(big.Int)
	n.SetString(strings.Replace(number, ".", "", 1), 10)
	var flip byte
	if n.Sign() < 0 {
		n, flip = n.Not(n), 0xff
	}
	b := n.FillBytes(make([]byte, n.BitLen()/8+1))
	for i := range b {
		b[i] ^= flip
	}
	return b
}
