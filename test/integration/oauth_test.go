package integration

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// tokenHeader begins every token. It says that there is no signature, which Kafka's built-in validator accepts.
const tokenHeader = "eyJhbGciOiJub25lIn0" // {"alg":"none"}

const tokenRejected = "the broker rejects the token"

// adminToken returns a JWT of the user admin that expires after that time.
func adminToken(lifetime time.Duration) string {
	claims := fmt.Appendf(nil, `{"sub": "admin", "exp": %.3f}`, float64(time.Now().Add(lifetime).UnixMilli())/1000)
	return tokenHeader + "." + base64.RawURLEncoding.EncodeToString(claims) + "."
}

func oauthKeys(keys string) string { return "sasl: {mechanism: OAUTHBEARER, oauth: {" + keys + "}}" }

func issueToken(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	switch _, secret, _ := r.BasicAuth(); {
	case r.URL.Path == "/down":
		w.WriteHeader(http.StatusServiceUnavailable)
	case secret != secretPassword, r.FormValue("grant_type") != "client_credentials", r.FormValue("scope") != "kafka":
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = fmt.Fprintf(w, `{"error": "invalid_client", "error_description": %q}`, secret)
	default:
		_, _ = fmt.Fprintf(w, `{"access_token": %q, "expires_in": 3600}`, adminToken(time.Hour))
	}
}

func testKafkaWithTokens(t *testing.T, broker *servers.Broker, ca *authority) {
	world, works := newWorld(t, newest(t), on(broker.Addr())), delivers(broker.Addr())
	endpoint := serveHTTPS(t, ca, http.HandlerFunc(issueToken))
	client := func(path, secret string) string {
		return fmt.Sprintf("token_url: %q, ca_file: %q, client_id: walferry, client_secret_file: %q, parameters: {scope: kafka}",
			endpoint+path, ca.file(), secretFile(t, secret))
	}
	for _, test := range []struct {
		name, keys string
		want       verdict
	}{
		{"an expired token", "token_file: " + secretFile(t, adminToken(-time.Hour)), refused(tokenRejected, "invalid_token", checkSASL)},
		{"client credentials", client("/", secretPassword), works},
		{"a wrong client secret", client("/", wrongPassword), refused("invalid_client", checkSASL)},
		{"an endpoint that is down", client("/down", secretPassword), waits("gives no token", "503")},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := world.in(t)
			w.cfg.Kafka = kafkaConfig(t, broker.ListenerAddr("TOKEN"), oauthKeys(test.keys))
			test.want(w)
		})
	}
	t.Run("a token file that is replaced", func(t *testing.T) { testTokenRotation(t, broker) })
}

// The broker has open connections authenticate again and again. Each time, the bridge must present what the file holds then.
func testTokenRotation(t *testing.T, broker *servers.Broker) {
	w, file, written := newWorld(t, newest(t), on(broker.Addr())), secretFile(t, adminToken(time.Hour)), 0
	secured := w.in(t)
	secured.cfg.Kafka = kafkaConfig(t, broker.ListenerAddr("TOKEN"), oauthKeys("extensions: {logicalCluster: a}, token_file: "+file))
	r := secured.runVerbosely("")
	// rotate replaces the token, and writes events until the log has that text once more.
	rotate := func(lifetime time.Duration, text string) {
		t.Helper()
		if err := errors.Join(os.WriteFile(file+"~", []byte(adminToken(lifetime)+"\n"), 0o600), os.Rename(file+"~", file)); err != nil {
			t.Fatal(err)
		}
		before := len(r.log.String())
		await(t, text, func() error {
			w.emitSecret("order")
			if written++; !strings.Contains(r.log.String()[before:], text) {
				return errors.New("it is not in the log")
			}
			return nil
		})
	}
	rotate(time.Hour, `"streaming"`)
	rotate(2*time.Hour, "reauthenticating")
	w.awaitIDs(written)
	if n := strings.Count(r.log.String(), `"message":"streaming"`); n != 1 {
		t.Errorf("%d sessions with valid tokens, want 1", n)
	}
	rotate(-time.Hour, tokenRejected)
	rotate(time.Hour, `"produced"`)
	w.awaitIDs(written)
	r.drain()
	r.keepsSecrets()
}
