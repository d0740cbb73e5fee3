// Package plural makes the words of a message agree with its numbers.
package plural

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"
)

var piece = regexp.MustCompile(`%[^a-zA-Z%]*[a-zA-Z%]|\{[^{|}%]*\|[^{|}%]*\}`)

// Sprintf is fmt.Sprintf with choices in its format, as in "%d {row is|rows are} missing". A choice takes its first form if the last integer
// before it is 1. The format must use its arguments in order.
func Sprintf(format string, args ...any) string {
	if !strings.Contains(format, "|") {
		return fmt.Sprintf(format, args...) // this call also makes vet check the formats of all callers
	}
	rest, one := args, false
	chosen := piece.ReplaceAllStringFunc(format, func(p string) string {
		singular, plural, _ := strings.Cut(p[1:len(p)-1], "|")
		switch {
		case p[0] == '{' && one:
			return singular
		case p[0] == '{':
			return plural
		case p == "%%" || len(rest) == 0:
			return p
		}
		if v := reflect.ValueOf(rest[0]); v.CanInt() {
			one = v.Int() == 1
		} else if v.CanUint() {
			one = v.Uint() == 1
		}
		rest = rest[1:]
		return p
	})
	return fmt.Sprintf(chosen, args...)
}
