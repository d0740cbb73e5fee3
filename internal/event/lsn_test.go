package event_test

import (
	"testing"

	"github.com/walferry/walferry/internal/event"
)

func TestParseLSN(t *testing.T) {
	for _, text := range []string{"16/B374D848", "16/b374d848", "0016/B374D848"} { // as Postgres prints it, and as people type it
		if got, err := event.ParseLSN(text); err != nil || got != 0x16B374D848 {
			t.Errorf("%q: %s, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "16", "16/", "/1", "16/B374D848 ", "16/B374D848/1", "1/123456789", "-1/0"} {
		if got, err := event.ParseLSN(text); err == nil {
			t.Errorf("%q is read as %s", text, got)
		}
	}
}

// A checkpoint with a damaged LSN must not be read as another position.
func TestTextOfLSN(t *testing.T) {
	var l event.LSN
	if err := l.UnmarshalText([]byte("16/B374D848")); err != nil || l != 0x16B374D848 {
		t.Errorf("%s, %v", l, err)
	}
	for _, text := range []string{"16/b374d848", "0016/B374D848"} {
		if err := l.UnmarshalText([]byte(text)); err == nil || l != 0x16B374D848 {
			t.Errorf("%q is read as %s", text, l)
		}
	}
}
