package quote

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

var awkward = []string{"", "plain", "größe", "my $(echo hi).yaml", "it's `a` \\ *", "~", "a\x1b[2J\n1'\\", "\u009b\x7f\u202e", "\xff\t"}

func TestQuoting(t *testing.T) {
	for _, test := range [][2]string{
		{Sprintf("%s\t%4d %q %[1]s\n", "ü\n\x1b\x9b", 7, "\n"), `ü\n\x1b\x9b` + "\t" + `   7 "\n" ü\n\x1b\x9b` + "\n"},
		{Command("walferry run -c %s --database %s", "my file", "shop"), "walferry run -c 'my file' --database shop"},
		{Error(fmt.Errorf("a\n: %w)", errors.Join(errors.New("b\nc"), errors.New("d")))), `a\n: b\nc` + "\nd)"},
		{SQL("GRANT SELECT ON \"a\"\"\n\\\".\"b's\"; SELECT '\"\x1b';"), `GRANT SELECT ON U&"a""\000a\\"."b's"; SELECT U&'"\001b';`},
	} {
		if test[0] != test[1] {
			t.Errorf("got %q, want %q", test[0], test[1])
		}
	}
}

func TestEachByteIsJudgedAtEachPlace(t *testing.T) {
	for c := range 256 {
		raw := string([]byte{byte(c)})
		want := raw
		if c < ' ' || c > '~' {
			want = strings.Trim(strconv.Quote(raw), `"`)
		}
		for place := range 18 {
			before, after := strings.Repeat("~", place), strings.Repeat(" ", 17-place)
			if got := Text(before + raw + after); got != before+want+after {
				t.Errorf("got %q, want %q", got, before+want+after)
			}
		}
	}
}

func TestAShellReadsAWordAsItWas(t *testing.T) {
	for _, want := range awkward {
		got, err := exec.Command("bash", "-c", Command("printf '<%%s>' %s", want)).Output()
		if err != nil || string(got) != "<"+want+">" {
			t.Errorf("%s: got %q, %v, want %q", Word(want), got, err, want)
		}
	}
}

func FuzzNoControlCharacterStays(f *testing.F) {
	for _, text := range awkward {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		encoded, _ := json.Marshal(text)
		for _, got := range []string{Text(text), Word(text), Error(errors.New(text)), JSON(string(encoded))} {
			if !utf8.ValidString(got) || strings.ContainsFunc(got, unicode.IsControl) {
				t.Errorf("%q: got %q", text, got)
			}
		}
		var got string
		if err := json.Unmarshal([]byte(JSON(string(encoded))), &got); err != nil || got != string([]rune(text)) {
			t.Errorf("JSON: got %q, %v, want %q", got, err, text)
		}
	})
}
