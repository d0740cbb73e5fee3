package retryafter

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

const date = "Mon, 02 Mar 2026 10:00:00 GMT"

func TestWaits(t *testing.T) {
	for _, test := range []struct {
		status int
		header string
		want   time.Duration
	}{
		{429, "30", 30 * time.Second},
		{503, "Mon, 02 Mar 2026 10:01:00 GMT", time.Minute},
		{503, "Mon, 02 Mar 2026 09:00:00 GMT", 0},
		{429, "99999999999999999999", longest},
		{429, "3.0", 3 * time.Second},
		{429, "0.25", time.Second / 4},
		{429, "NaN", 0},
		{429, "-1", 0},
		{429, "", 0},
		{401, "30", 0},
		{200, "30", 0},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Date", date)
			w.Header().Set("Retry-After", test.header)
			w.WriteHeader(test.status)
		}))
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
		answer, err := (&http.Client{Transport: Transport{server.Client().Transport}}).Do(request)
		if err == nil {
			_ = answer.Body.Close()
		}
		if got := Of(err); got != test.want || (err == nil) != (test.want == 0) {
			t.Errorf("%d with %q: got %s and %v, want %s", test.status, test.header, got, err, test.want)
		}
		server.Close()
	}
}

func FuzzAsked(f *testing.F) {
	f.Add("30", "")
	f.Add("Fri, 31 Dec 9999 23:59:59 GMT", date)
	f.Fuzz(func(t *testing.T, text, date string) {
		if wait := Asked(http.Header{"Retry-After": {text}, "Date": {date}}); wait < 0 || wait > longest {
			t.Errorf("a wait of %s", wait)
		}
	})
}
