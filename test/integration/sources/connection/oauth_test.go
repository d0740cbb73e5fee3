package connection

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

const tokenRejected = "the broker rejects the token"

// adminToken returns a JWT of the user admin that expires after that time.
func adminToken(lifetime time.Duration) string {
	claims := fmt.Appendf(nil, `{"sub": "admin", "exp": %.3f}`, float64(time.Now().Add(lifetime).UnixMilli())/1000)
	return world.TokenHeader + "." + base64.RawURLEncoding.EncodeToString(claims) + "."
}

func oauthKeys(keys string) string { return "sasl: {mechanism: OAUTHBEARER, oauth: {" + keys + "}}" }

func issueToken(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	switch _, secret, _ := r.BasicAuth(); {
	case r.URL.Path == "/down":
		w.WriteHeader(http.StatusServiceUnavailable)
	case secret != world.SecretPassword, r.FormValue("grant_type") != "client_credentials", r.FormValue("scope") != "kafka":
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = fmt.Fprintf(w, `{"error": "invalid_client", "error_description": %q}`, secret)
	default:
		_, _ = fmt.Fprintf(w, `{"access_token": %q, "expires_in": 3600}`, adminToken(time.Hour))
	}
}

func testKafkaWithTokens(t *testing.T, broker *servers.Broker, ca *certs.Authority) {
	worldOf, works := world.New(t, world.Newest(t), world.On(broker.Addr())), delivers(broker.Addr())
	endpoint := world.ServeHTTPS(t, ca, http.HandlerFunc(issueToken))
	client := func(path, secret string) string {
		return fmt.Sprintf("token_url: %q, ca_file: %q, client_id: walferry, client_secret_file: %q, parameters: {scope: kafka}",
			endpoint+path, ca.File(t), certs.SecretFile(t, secret))
	}
	for _, test := range []struct {
		name, keys string
		want       verdict
	}{
		{"an expired token", "token_file: " + certs.SecretFile(t, adminToken(-time.Hour)), refused(tokenRejected, "invalid_token", world.CheckSASL)},
		{"client credentials", client("/", world.SecretPassword), works},
		{"a wrong client secret", client("/", world.WrongPassword), refused("invalid_client", world.CheckSASL)},
		{"an endpoint that is down", client("/down", world.SecretPassword), waits("gives no token", "503")},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := worldOf.In(t)
			w.Cfg.Kafka = world.KafkaConfig(t, broker.ListenerAddr("TOKEN"), oauthKeys(test.keys))
			test.want(w)
		})
	}
	t.Run("a token file that is replaced", func(t *testing.T) { testTokenRotation(t, broker) })
}

// The broker has open connections authenticate again and again. Each time, the bridge must present what the file holds then.
func testTokenRotation(t *testing.T, broker *servers.Broker) {
	w, file, written := world.New(t, world.Newest(t), world.On(broker.Addr())), certs.SecretFile(t, adminToken(time.Hour)), 0
	secured := w.In(t)
	secured.Cfg.Kafka = world.KafkaConfig(t, broker.ListenerAddr("TOKEN"), oauthKeys("extensions: {logicalCluster: a}, token_file: "+file))
	r := secured.RunVerbosely("")
	// rotate replaces the token, and writes events until the log has that text once more.
	rotate := func(lifetime time.Duration, text string) {
		t.Helper()
		if err := errors.Join(os.WriteFile(file+"~", []byte(adminToken(lifetime)+"\n"), 0o600), os.Rename(file+"~", file)); err != nil {
			t.Fatal(err)
		}
		before := len(r.Log.String())
		world.Await(t, text, func() error {
			emitSecret(w, "order")
			written++
			if !strings.Contains(r.Log.String()[before:], text) {
				return errors.New("it is not in the log")
			}
			return nil
		})
	}
	rotate(time.Hour, `"streaming"`)
	rotate(2*time.Hour, "reauthenticating")
	awaitIDs(w, written)
	if n := strings.Count(r.Log.String(), `"message":"streaming"`); n != 1 {
		t.Errorf("%d sessions with valid tokens, want 1", n)
	}
	rotate(-time.Hour, tokenRejected)
	rotate(time.Hour, `"produced"`)
	awaitIDs(w, written)
	r.Drain()
	r.KeepsSecrets()
}
