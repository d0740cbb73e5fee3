// Package jsondepth tells JSON that is nested too deep from JSON that is invalid. encoding/json reports both as a syntax error.
package jsondepth

const (
	// Max is the nesting limit of encoding/json.
	Max = 10_000
	// TooDeep completes a sentence about JSON above that limit.
	TooDeep = "is too deep: the limit for JSON is 10000 levels"
)

// Of returns how deep the arrays and objects of data are nested.
func Of(data []byte) (deepest int) {
	depth, inString := 0, false
	for i := 0; i < len(data); i++ {
		switch c := data[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[', c == '{':
			depth++
			deepest = max(deepest, depth)
		case c == ']', c == '}':
			depth--
		}
	}
	return deepest
}

// Reason says why encoding/json has rejected data: TooDeep, or otherwise.
func Reason(data []byte, otherwise string) string {
	if Of(data) > Max {
		return TooDeep
	}
	return otherwise
}
