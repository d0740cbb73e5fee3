package state_test

import (
	"errors"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/state"
)

func TestStoredPause(t *testing.T) {
	const key, stored = "shop/walferry/pause/1", `{"since":"2026-03-04T05:06:07Z","reason":"new brokers"}`
	want := state.Pause{Since: time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC), Reason: "new brokers"}
	if got := string(want.Bytes()); got != stored {
		t.Errorf("got %s, want %s", got, stored)
	}
	if got := state.PauseOf(state.Values{key: []byte(stored)}, "shop/walferry"); got == nil || *got != want {
		t.Errorf("got %v, want %v", got, want)
	}
	if err := state.PauseOf(state.Values{key: []byte("?")}, "shop/walferry").Err(); !errors.Is(err, state.ErrPaused) {
		t.Errorf("a value that cannot be read: got %v, want a pause", err)
	}
	if err := state.PauseOf(state.Values{key: []byte(stored)}, "shop/other").Err(); err != nil {
		t.Errorf("another slot: got %v, want no pause", err)
	}
}
