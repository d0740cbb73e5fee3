package switchover

import (
	"encoding/json"
	"testing"
)

const stored = `{"version":1,"slot":"walferry_shop","publication":"walferry","system_id":"7312345678901234567","lsn":"16/B374D848","snapshot":"740:743:741"}`

func TestStoredCutover(t *testing.T) {
	b, err := parseCutover(stored)
	if want := (Cutover{1, "walferry_shop", "walferry", "7312345678901234567", 0x16B374D848, "740:743:741"}); err != nil || *b != want {
		t.Fatalf("got %+v, %v, want %+v", b, err, want)
	}
	if got, _ := json.Marshal(b); string(got) != stored {
		t.Errorf("got %s, want %s", got, stored)
	}
}

// A cutover that is accepted names a slot and a place, and is stored without a change.
func FuzzCutover(f *testing.F) {
	for _, note := range []string{stored, "", "null", `{"version":2}`, `{"version":1,"slot":"s","publication":"p","lsn":"0/0"}`} {
		f.Add(note)
	}
	f.Fuzz(func(t *testing.T, note string) {
		b, err := parseCutover(note)
		if err != nil {
			return
		}
		text, _ := json.Marshal(b)
		if again, err := parseCutover(string(text)); err != nil || *again != *b || b.Slot == "" || b.LSN == 0 {
			t.Errorf("%q is %+v, and then %+v, %v", note, b, again, err)
		}
	})
}
