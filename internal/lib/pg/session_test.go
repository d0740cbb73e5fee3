package pg

import (
	"errors"
	"testing"
)

func TestAnErrorOfConnectIsOneLine(t *testing.T) {
	const noTLS = "db:5432: tls error: server refused TLS connection"
	for attempts, want := range map[string]string{
		"failed: why":                          "failed: why",
		"failed:\n\tfirst host\n\tlast host":   "failed: last host; first host",
		"failed:\n\tthe same\n\tthe same":      "failed: the same",
		"failed:\n\t" + noTLS + "\n\tpassword": "failed: password",
		"failed:\n\t" + noTLS:                  "failed: " + noTLS,
	} {
		if got := onOneLine(errors.New(attempts)).Error(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
