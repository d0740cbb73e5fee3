package saga

import (
	"bytes"
	"encoding/json"
	"errors"
	"math/big"
	"reflect"
	"strconv"
)

// A parsed JSON value is an object, an array, a json.Number, a string, a bool or nil.
type (
	object = map[string]any
	array  = []any
)

// absent is the value of a member or an element that does not exist.
type absent struct{}

// parseObject keeps the digits of numbers.
func parseObject(text []byte) (object, error) {
	var parsed object
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&parsed); err != nil || parsed == nil {
		return nil, errors.New("not a JSON object") // err may quote the data
	}
	return parsed, nil
}

func member(o object, name string) any {
	if value, ok := o[name]; ok {
		return value
	}
	return absent{}
}

func element(a array, i int) any {
	if i < len(a) {
		return a[i]
	}
	return absent{}
}

func same(a, b any) bool { return reflect.DeepEqual(a, b) }

// textOf returns a key for a parsed value: it is equal for values that are the same.
func textOf(value any) string {
	text, _ := json.Marshal(value) // a parsed value can always be encoded
	return string(text)
}

// isZero reports whether omitempty could leave out the value.
func isZero(value any) bool {
	switch value := value.(type) {
	case object:
		return len(value) == 0
	case array:
		return len(value) == 0
	case json.Number:
		return sameNumber(value, "0")
	}
	return value == nil || value == "" || value == false
}

// sameNumber compares exactly, but ignores the notation: 1.10 is 1.1.
func sameNumber(a, b json.Number) bool {
	if a == b {
		return true
	}
	if toFloat(a) != toFloat(b) {
		return false
	}
	x, xParsed := new(big.Rat).SetString(string(a))
	y, yParsed := new(big.Rat).SetString(string(b))
	return xParsed && yParsed && x.Cmp(y) == 0
}

func toFloat(n json.Number) float64 {
	f, _ := n.Float64() // out of range, it is infinite
	return f
}

// isRounded reports whether a number is what a float64 makes of another one.
func isRounded(number, exact json.Number) bool {
	rounded := json.Number(strconv.FormatFloat(toFloat(exact), 'g', -1, 64))
	return sameNumber(number, rounded) && !sameNumber(number, exact)
}
