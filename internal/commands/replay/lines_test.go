package replay

import (
	"strings"
	"testing"
)

func TestEachLineNamesItsEntryWhereverAWriteEnds(t *testing.T) {
	const lines = "{\"a\":\"{\"}\n{\"b\":2}\n"
	const want = "{\"database\":\"shop\",\"a\":\"{\"}\n{\"database\":\"shop\",\"b\":2}\n"
	for end := range len(lines) {
		var out strings.Builder
		w := newNamingWriter(&out, "shop")
		for _, part := range []string{lines[:end], lines[end:]} {
			if n, err := w.Write([]byte(part)); n != len(part) || err != nil {
				t.Fatalf("got %d and %v for %d bytes", n, err, len(part))
			}
		}

		if out.String() != want {
			t.Errorf("after %d bytes: got %s, want %s", end, &out, want)
		}
	}
}
