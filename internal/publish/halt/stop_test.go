package halt

import (
	"encoding/json"
	"testing"

	"github.com/walferry/walferry/internal/state"
)

func TestProgressOutdatesAStop(t *testing.T) {
	const base = "shop/walferry_shop"
	for _, progress := range []string{base, state.ProgressCopyKey.Of(base)} {
		values := state.Values{progress: []byte("1")}
		note, err := json.Marshal(Stop{Progress: progressHash(values, base)})
		if err != nil {
			t.Fatal(err)
		}
		values[state.StopKey.Of(base)] = note
		if StopIn(values, base) == nil {
			t.Errorf("got no stop, want one while %s is unchanged", progress)
		}
		values[progress] = []byte("2")
		if got := StopIn(values, base); got != nil {
			t.Errorf("got %v after a change of %s, want no stop", got, progress)
		}
	}
}
