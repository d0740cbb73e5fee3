package debezium

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func FuzzParseAgreesWithEncodingJSON(f *testing.F) {
	for _, seed := range []string{
		``, ` 1 , 2 `, `1,`, `,1`, `1 2`, `{"a":1,}`, `{"a"1}`, `{"a":1]`, `{1:1}`, `{"a":{}}`, `01`, `1.`, `-`, `tru`, `"a`, `"\`, `"\x"`,
		`"\u12"`, `"\u+123"`, `"\ud83d\uzzzz"`, `"\ud83d\ude80\/"`, "\"\xff\xed\"", "\"a\tb\"", "\x00",
		`0.0`, `-0.00`, `0.0010`, `0.0009`, `10.500`, `9999999.90`, `10000000.0`, `1.0e2`, `1E2`, `0.10000000000000001`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, items string) {
		source := "[" + items + "]"
		var raw json.RawMessage
		isValid := json.NewDecoder(strings.NewReader(source)).Decode(&raw) == nil
		got, ok := parse(new(scratch), []byte(source), source)
		mayPassALimit := len(items) >= len("9223372036854775808")
		if ok != isValid && (ok || !mayPassALimit) {
			t.Fatalf("got %t, want %t", ok, isValid)
		}
		var elements []json.RawMessage
		if !ok || json.Unmarshal(raw, &elements) != nil {
			return
		}
		for i, item := range got.items {
			if want, _ := javaFloat(string(elements[i]), 64); item.kind == double && item.text != want {
				t.Errorf("got %s, want %s", item.text, want)
			}
		}
	})
}

func TestARepeatedNameKeepsItsFirstPlaceAndItsLastValue(t *testing.T) {
	for _, others := range []int{1, few, 10 * few} {
		var between string
		for i := range others {
			between += fmt.Sprintf(`,"f%d":0`, i)
		}
		r := newRig(t, JSON, true, false)
		want := `{"a":2` + between + "}"
		if err := r.fill(`{"a":1` + between + `,"a":2}`); err != nil || string(r.m.Value) != want {
			t.Errorf("got %s, %v, want %s", r.m.Value, err, want)
		}
	}
}

func TestSkipPlainJudgesEachByteAtEachPlace(t *testing.T) {
	for c := range 256 {
		for place := range 18 {
			s := []byte(strings.Repeat("\xec ", 9))
			s[place] = byte(c)
			want := len(s)
			if c < ' ' || c == '"' || c == '\\' || c >= 0xed {
				want = place
			}
			if got := skipPlain(string(s), 0); got != want {
				t.Errorf("%q: got %d, want %d", s, got, want)
			}
		}
	}
}
