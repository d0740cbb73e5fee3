package jsondepth

import (
	"encoding/json"
	"strings"
	"testing"
)

// Valid JSON may be nested exactly until its depth is Max.
func FuzzOf(f *testing.F) {
	for _, seed := range []string{`1`, `[[],{"a":[]}]`, `["[\"[","\\",[]]`, `"]"`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		room := Max - Of([]byte(text))
		fits := func(n int) bool { return json.Valid([]byte(strings.Repeat("[", n) + text + strings.Repeat("]", n))) }
		if fits(0) && (!fits(room) || fits(room+1)) {
			t.Errorf("%s: got depth %d, which encoding/json does not agree with", text, Max-room)
		}
	})
}
