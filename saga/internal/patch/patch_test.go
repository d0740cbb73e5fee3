package patch

import (
	"bytes"
	"testing"
)

func TestUnknownMembersStay(t *testing.T) {
	changes, err := Diff([]byte(`{"a":{"x":1,"y":2},"gone":1,"same":[1]}`), []byte(`{"a":{"x":1,"y":3},"new":9007199254740993,"same":[1]}`))
	if want := `{"a":{"y":3},"gone":null,"new":9007199254740993}`; err != nil || string(changes) != want {
		t.Fatalf("got %s and error %v, want %s", changes, err, want)
	}
	got, err := Apply([]byte(`{"a":{"x":1,"y":2,"z":0.10},"gone":1,"other":null}`), changes)
	if want := `{"a":{"x":1,"y":3,"z":0.10},"new":9007199254740993,"other":null}`; err != nil || string(got) != want {
		t.Errorf("got %s and error %v, want %s", got, err, want)
	}
}

// A patch cannot tell a member that is null from one that is missing, so the test removes them.
func FuzzDiffAndApply(f *testing.F) {
	f.Add([]byte(`{"a":{"b":1},"c":[{"d":null}]}`), []byte(`{"a":2,"c":{"e":{}},"f":null}`))
	f.Add([]byte(`null`), []byte(`[]`))
	f.Fuzz(func(t *testing.T, before, after []byte) {
		changes, err := Diff(before, after)
		if err != nil || changes == nil {
			return
		}
		patched, err := Apply(before, changes)
		got, _ := Apply([]byte(`{}`), patched)
		want, _ := Apply([]byte(`{}`), after)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("got %s and error %v, want %s", got, err, want)
		}
	})
}
