package tracing

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestRejectedSpansAreCounted(t *testing.T) {
	const protobuf = "application/x-protobuf"
	for _, test := range []struct{ media, body, want string }{
		{protobuf, "", ""},
		{protobuf, "\x0a\x00", ""},
		{"application/json", `{"partialSuccess":{}}`, ""},
		{protobuf, "\x0a\x0b\x08\x01\x12\x07hunter2", "has rejected"},
		{protobuf, "\x0a\x02\x08\x7f", "has rejected"}, // more than were sent
		{"application/json", `{"partialSuccess":{"rejectedSpans":"1"}}`, "has rejected"},
		{"text/html; charset=utf-8", "<html>Sign in</html>", "not OTLP's"},
		{protobuf, "\x0a\x05", "not OTLP's"},
	} {
		tracer, log := against(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", test.media)
			_, _ = io.WriteString(w, test.body)
		})
		record(tracer, "only")
		close(tracer.closing) // Close would give a busy machine too little time
		<-tracer.ended
		got := log.String()
		if !strings.Contains(got, test.want) || strings.Contains(got, `"dropped_spans":1,`) != (test.want != "") || strings.Contains(got, "hunter2") {
			t.Errorf("%q: got the log %s, want %q", test.body, got, test.want)
		}
	}
}

func FuzzAnswer(f *testing.F) {
	f.Add("application/x-protobuf", []byte("\x0a\x02\x08\x02"))
	f.Add("application/json", []byte(`{"partialSuccess":{"rejectedSpans":-1}}`))
	f.Fuzz(func(t *testing.T, media string, body []byte) {
		if n, err := rejectedSpans(media, body); n > 0 && err != nil {
			t.Errorf("got %d and %v, want only one", n, err)
		}
	})
}
