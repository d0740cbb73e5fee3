package saga

import (
	"encoding/json"
	"errors"
	"testing"
)

func TestNamesThatDifferOnlyInCase(t *testing.T) {
	type order struct {
		Cents   int
		Address struct{ Zip string }
		Lines   []struct{ Cents int }
		Coupons map[string]struct{ Cents int }
		Short   string `json:"id"`
		Long    string `json:"ID"`
	}
	for _, c := range []struct {
		data, changes  string
		typed, untyped bool // whether a coordinator with the type order refuses, and one with json.RawMessage
	}{
		{`{"cents":100}`, `{"Cents":80}`, true, true},
		{`{"Cents":100}`, `{"cents":80}`, true, true},
		{`{"cents":100}`, `{"Cents":null}`, true, true},
		{`{"cents":100}`, `{"centſ":80}`, true, true},
		{`{}`, `{"cents":100,"Cents":80}`, true, true},
		{`{"other":1}`, `{"Other":2}`, true, true},
		{`{"address":{"zip":"1"}}`, `{"address":{"Zip":"2"}}`, true, true},
		{`{"lines":[{"cents":100}]}`, `{"lines":[{"cents":100,"Cents":80}]}`, true, true},
		{`{"coupons":{"a":{"cents":1}}}`, `{"coupons":{"a":{"Cents":2}}}`, true, true},

		{`{"coupons":{"a":{}}}`, `{"coupons":{"A":{}}}`, false, true},
		{`{"id":"1"}`, `{"ID":"2"}`, false, true},

		{`{"cents":100}`, `{"cents":80}`, false, false},
		{`{}`, `{"CENTS":80}`, false, false},
		{`{"cents":100}`, `{"cents":null,"Cents":80}`, false, false},
		{`{"lines":[{"cents":100}]}`, `{"lines":[{"Cents":80}]}`, false, false},
		{`{"coupons":{"a":{},"A":{}}}`, `{"coupons":{"A":{"cents":1}}}`, false, false},
	} {
		for _, lossless := range []bool{false, true} {
			_, typed := applyChanges[order]([]byte(c.data), []byte(c.changes), lossless)
			_, untyped := applyChanges[json.RawMessage]([]byte(c.data), []byte(c.changes), lossless)
			want := map[bool]error{true: errOtherCase}
			if !errors.Is(typed, want[c.typed]) || !errors.Is(untyped, want[c.untyped]) {
				t.Errorf("%s with %s: got %v and %v, want refusals: %v and %v", c.data, c.changes, typed, untyped, c.typed, c.untyped)
			}
		}
	}
}
