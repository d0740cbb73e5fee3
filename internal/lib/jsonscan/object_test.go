package jsonscan

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func FuzzAgreesWithEncodingJSON(f *testing.F) {
	for _, seed := range []string{
		``, `}`, `{}`, `null`, ` {"b" : 1 ,"a":"x", "b":[-0.5e+3,{"c":null}]} `, `{"a":"\u00e9\n\ud83d","\u0061":true}`, "{\"a\":\"\xff\"}", `{"a":1,}`,
		`{"a":01}`, `{"a":1.}`, `{"a":-}`, `{"a":1e}`, `{"a":tru}`, `{"a":"\x"}`, `{"a":1}x`, `{"a"1}`, `{"":""}`, `[1,2]`, `1E5`,
		`{"a":` + strings.Repeat("[", 70) + strings.Repeat("]", 70) + "}", "{" + strings.Repeat(`"a":1,`, 120) + `"a":2}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var want map[string]json.RawMessage
		err := json.Unmarshal(b, &want)
		got, ok := Members(nil, b)
		if Valid(b) != json.Valid(b) || ok != (err == nil) || ok && len(got) != len(want) {
			t.Fatalf("got %q, %v, valid %v; want %q, %v", got, ok, Valid(b), want, err)
		}
		for i, m := range got {
			if !bytes.Equal(m.Value, want[string(m.Name)]) || i > 0 && bytes.Compare(got[i-1].Name, m.Name) >= 0 {
				t.Fatalf("got %q, want %q", got, want)
			}
			if text := ""; m.Value[0] == '"' && (json.Unmarshal(m.Value, &text) != nil || text != string(Text(m.Value))) {
				t.Fatalf("got the text %q, want %q", Text(m.Value), text)
			}
		}
	})
}
