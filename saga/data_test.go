package saga

import (
	"fmt"
	"strings"
	"testing"
)

func TestEdit(t *testing.T) {
	type part struct{ Receipt, Unchanged string }
	large := strings.Repeat("x", maxDataBytes-20)
	for whole, want := range map[string]string{
		`{"other":1.10,"Receipt":""}`: `{"Receipt":"r","other":1.10}<nil>`,
		`{"unchanged":"u"}`:           `{"Receipt":"r","unchanged":"u"}<nil>`,
		`{"receipt":""}`:              "would be lost",
		`{"other":"` + large + `"}`:   "the limit is",
	} {
		edited, err := edit([]byte(whole), func(p *part) error {
			p.Receipt = "r"
			return nil
		})
		if got := fmt.Sprint(string(edited), err); !strings.Contains(got, want) {
			t.Errorf("%.40s: got %.200s, want %s", whole, got, want)
		}
	}
}
