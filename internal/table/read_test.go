package table

import "testing"

func TestParseCTID(t *testing.T) {
	for text, want := range map[string]uint64{"(0,1)": 1, "(1,0)": 1 << 16, "(4294967295,65535)": 1<<48 - 1} {
		if got, err := parseCTID(text); got != want || err != nil {
			t.Errorf("%s is %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "()", "(1)", "(,1)", "(1,)", "(4294967296,1)", "(1,65536)"} {
		if got, err := parseCTID(text); err == nil {
			t.Errorf("%q is %d", text, got)
		}
	}
}
