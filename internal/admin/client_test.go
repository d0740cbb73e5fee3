package admin_test

import (
	"testing"

	"github.com/walferry/walferry/internal/admin"
)

func TestAdminURL(t *testing.T) {
	for listen, want := range map[string]string{
		"127.0.0.1:9400":     "http://127.0.0.1:9400/status",
		":9400":              "http://127.0.0.1:9400/status",
		"0.0.0.0:9400":       "http://127.0.0.1:9400/status",
		"[::]:9400":          "http://127.0.0.1:9400/status",
		"[::1]:9400":         "http://[::1]:9400/status",
		"admin.example:9400": "http://admin.example:9400/status",
	} {
		if got, err := admin.URL(listen, "/status"); got != want || err != nil {
			t.Errorf("%q: %q, %v, want %q", listen, got, err, want)
		}
	}
	for _, listen := range []string{"", "9400", "::1:9400"} {
		if got, err := admin.URL(listen, "/status"); err == nil {
			t.Errorf("%q: %q, want an error", listen, got)
		}
	}
}
