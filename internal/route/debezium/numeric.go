package debezium

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// finite matches a numeric that is neither NaN nor infinite. A decimal has null for those.
var finite = regexp.MustCompile(`^-?\d+(\.\d+)?$`)

// maxScale is the largest scale of a numeric. Larger numbers in a modifier are negative scales.
const maxScale = 1000

// numeric returns the conversion for a value of decimal.handling.mode.
func numeric(mode string, modifier int32) *column {
	// Postgres adds 4 to a modifier. The precision is in its upper half, the scale in its low 11 bits.
	precision := (modifier - 4) >> 16
	scale := int(modifier-4) & 0x7ff
	hasFixedScale := modifier >= 0 && scale <= maxScale
	switch {
	case mode == "double":
		return scalar(double, "", "0", reprintFloat8)
	case mode == "string":
		return numericAsString()
	case hasFixedScale:
		return fixedScaleDecimal(precision, scale)
	}
	return variableScaleDecimal()
}

func numericAsString() *column {
	special := strings.NewReplacer(notANumber, "NAN", "-Infinity", "NEGATIVE_INFINITY", "Infinity", "POSITIVE_INFINITY")
	return scalar(text, "", "0", func(printed string) (string, bool) { return special.Replace(printed), true })
}

// fixedScaleDecimal is Kafka Connect's Decimal, whose schema has the scale.
func fixedScaleDecimal(precision int32, scale int) *column {
	const members = `,"name":"org.apache.kafka.connect.data.Decimal","version":1,` +
		`"parameters":{"scale":"%d","connect.decimal.precision":"%d"}`
	read := func(printed string) (value, bool) {
		if !finite.MatchString(printed) {
			return value{}, true
		}
		digits, fraction, _ := strings.Cut(printed, ".")
		if scale > 0 {
			padded := fraction + strings.Repeat("0", scale) // a default may have fewer digits
			digits += "." + padded[:scale]
		}
		return value{kind: decimal, text: digits}, true
	}
	return &column{schema: schema{kind: decimal, more: fmt.Sprintf(members, scale, precision)}, read: read, zero: "0"}
}

// variableScaleDecimal is Debezium's type for a numeric whose values each have their own scale.
func variableScaleDecimal() *column {
	members := logical("data.VariableScaleDecimal") + `,"doc":"Variable scaled decimal"`
	c := &column{schema: schema{kind: object, more: members}, read: readVariableScale}
	c.add("scale", &schema{kind: integer, required: true})
	c.add("value", &schema{kind: blob, required: true})
	return c
}

func readVariableScale(printed string) (value, bool) {
	if !finite.MatchString(printed) {
		return value{}, true
	}
	digits, fraction, _ := strings.Cut(printed, ".")
	fraction = strings.TrimRight(fraction, "0")
	scale := value{kind: integer, name: "scale", text: strconv.Itoa(len(fraction))}
	number := value{kind: blob, name: "value", text: string(unscaled(digits + fraction))}
	return value{kind: object, items: []value{scale, number}}, true
}
