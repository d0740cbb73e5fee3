package tracing

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"
)

// The real receiver is in test/traces. These servers misbehave.

// against returns a Tracer that sends each event at once to a server with that handler. Read its log only after Close.
func against(t *testing.T, handler http.HandlerFunc, variables ...string) (*Tracer, *bytes.Buffer) {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	s, err := settingsOf(append(variables, "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT="+strings.Replace(server.URL, "//", "//u:hunter2@", 1)+"/?key=hunter2",
		"OTEL_EXPORTER_OTLP_HEADERS=key=hunter2", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE=1", "OTEL_EXPORTER_OTLP_TIMEOUT=1000000")...)
	if err != nil {
		t.Fatal(err)
	}
	tracer, log := Start(t.Context(), s), new(bytes.Buffer)
	tracer.LogTo(zerolog.New(log))
	return tracer, log
}

func record(tracer *Tracer, id string) {
	tracer.Begin([]byte(sampled), nil, Event{ID: []byte(id)}).End("")
}

func TestASilentCollectorBlocksNothing(t *testing.T) {
	asked := make(chan struct{})
	tracer, log := against(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		close(asked)
		<-r.Context().Done()
	})
	record(tracer, "first")
	<-asked
	for range 9999 {
		record(tracer, "later")
	}
	if got := len(tracer.queue); got != 1024 {
		t.Errorf("got %d events in the queue, want 1024", got)
	}
	tracer.Close()
	if got := log.String(); !strings.Contains(got, `"dropped_spans":`) || strings.Contains(got, "hunter2") {
		t.Errorf("got the log %s, want the number of dropped spans, and no secret", got)
	}
}

func TestWhichAnswersAreRetried(t *testing.T) {
	for status, want := range map[int]string{503: "first", 429: "first", 400: "second", 401: "second", 307: "second", 0: "first"} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			t.Parallel()
			var requests atomic.Int32
			bodies := make(chan string, 3)
			tracer, log := against(t, func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				switch {
				case requests.Add(1) > 1:
					bodies <- string(body)
				case status == 0:
					panic(http.ErrAbortHandler)
				default:
					w.Header().Set("Location", "/elsewhere")
					w.WriteHeader(status)
				}
			})
			record(tracer, "first")
			record(tracer, "second")
			if got := <-bodies; !strings.Contains(got, want) {
				t.Errorf("the next request: got %q, want the event %s", got, want)
			}
			tracer.Close()
			if got := log.String(); !strings.Contains(got, "does not take spans") || strings.Contains(got, "hunter2") {
				t.Errorf("got the log %s, want a warning without a secret", got)
			}
		})
	}
}
