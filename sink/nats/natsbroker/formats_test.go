package natsbroker

import (
	"encoding/json"
	"testing"

	"github.com/walferry/walferry/internal/broker"
)

func TestFilters(t *testing.T) {
	for pattern, want := range map[string]string{"a.b": "a.b", "a.b.*": "a.b.>", "a.b-*.c": "a.>", "a*": ">", "*.events": ">"} {
		if got := filterOf(pattern); got != want {
			t.Errorf("%s: got %s, want %s", pattern, got, want)
		}
	}
	for pair, want := range map[[2]string]bool{
		{"a.>", "a.b.c"}: true, {"a.>", "a.>"}: true, {"a.*", "a.b"}: true, {"a", "a"}: true, {">", "a.*"}: true,
		{"a.>", "a"}: false, {"a.*", "a.>"}: false, {"a.*", "a.b.c"}: false, {"a.b", "a.*"}: false, {"a.b", "a"}: false, {"a.b.>", "a.>"}: false,
	} {
		if got := covers(pair[0], pair[1]); got != want {
			t.Errorf("%s covers %s: got %t", pair[0], pair[1], got)
		}
	}
}

func TestStoredEndKeepsItsBytes(t *testing.T) {
	const stored = `{"version":1,"created":"2026-01-02T03:04:05.000000006Z","last":7,"message_id":"abc"}`
	ends := newLossWatch(broker.Config{Ends: map[string][]byte{"stream:s": []byte(stored), "topic": []byte(`{"next":[3]}`)}}).Ends()
	if len(ends) != 1 || string(ends["stream:s"]) != stored {
		t.Errorf("got %q, want only %s", ends, stored)
	}
}

// FuzzAnswer checks that the quick way reads an answer as encoding/json does.
func FuzzAnswer(f *testing.F) {
	for _, rest := range []string{`1}`, ` 12}`, `3,"duplicate": true}`, `0,"error":{"err_code":10077}}`, `}`, ``, `-1}`} {
		f.Add(rest)
	}
	f.Fuzz(func(t *testing.T, rest string) {
		const usual = `{"stream":"s","seq":`
		var want answer
		var p answerParser
		p.parse([]byte(usual + "7}"))
		got := p.parse([]byte(usual + rest))
		if json.Unmarshal([]byte(usual+rest), &want) == nil && (got.PubAck != want.PubAck || (got.Error == nil) != (want.Error == nil)) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}
