package webhook

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

const nextSecret = "whsec_YW5vdGhlciBvbmUgdGhhdCBpcyBmb3IgdGVzdHM="

// require answers 401 unless a header has a value.
func (h hook) require(name, value string) {
	h.SetJudge(func(_ http.ResponseWriter, r *http.Request, _ []receiver.Event) int {
		if r.Header.Get(name) != value {
			return http.StatusUnauthorized
		}
		return http.StatusOK
	})
}

func TestFilesAreReadAgain(t *testing.T) {
	h := newHook(t, site.WAL)
	h.endpoints(fmt.Sprintf("{url: '%s', secret_file: %s, header_files: {X-Api-Key: %s}}", h.URL, h.file("secret", receiver.Secret), h.file("key", "k1\n")))
	h.SetUp(letters)
	h.require("X-Api-Key", "k2")
	h.SetSecret(nextSecret)
	h.Write("a1")
	bridge := h.Run()
	bridge.AwaitState("blocked", "answers 401")
	h.file("secret", "")
	bridge.AwaitState("blocked", "secret_file names an empty file")
	h.file("key", "k2\r\n")
	h.file("secret", "\ufeff"+nextSecret+"\r\n"+receiver.Secret+"\r\n")
	h.Expect("a1")
	h.SetSecret(receiver.Secret)
	h.Write("a2")
	h.Expect("a1 a2")
}

func TestOAuth(t *testing.T) {
	h := newHook(t, site.WAL)
	var tokens atomic.Int32
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "ferry" || password != "right" || r.FormValue("scope") != "events" {
			http.Error(w, plantedInAnswer, http.StatusUnauthorized)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token": "t%d", "expires_in": 3600}`, tokens.Add(1))
	}))
	t.Cleanup(issuer.Close)
	h.Options = fmt.Sprintf(", oauth: {token_url: '%s', client_id: ferry, client_secret_file: %s, parameters: {scope: events}}",
		issuer.URL, h.file("client", "wrong"))
	h.SetUp(letters)
	h.Do(1, "doctor", "sink.webhook.oauth.token_url answers with HTTP status 401")
	h.require("Authorization", "Bearer t1")
	h.Write("a1", "b1", "c1")
	h.Run().AwaitState("blocked", "has no login")
	h.file("client", "right")
	h.Expect("a1 b1 c1")
	h.require("Authorization", "Bearer t2")
	h.Write("a2")
	h.Expect("a1 b1 c1 a2")
}

// The token has no known lifetime, the receiver revokes it with 403, and then the token server hangs.
func TestATokenIsUsedForAsLongAsItWorks(t *testing.T) {
	h := newHook(t, site.WAL)
	var tokens atomic.Int32
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		n := tokens.Add(1)
		if n > 2 {
			<-t.Context().Done()
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token": "t%d"}`, n)
	}))
	t.Cleanup(issuer.Close)
	h.Options = fmt.Sprintf(", oauth: {token_url: '%s', client_id: ferry, client_secret: right}", issuer.URL)
	h.SetUp()
	h.backlog(100, "i")
	bridge := h.Run()
	h.awaitEvents(100)
	if got := tokens.Load(); got != 1 {
		t.Errorf("got %d requests for a token, want 1", got)
	}
	h.SetJudge(func(_ http.ResponseWriter, r *http.Request, events []receiver.Event) int {
		if r.Header.Get("Authorization") != "Bearer t2" || string(events[0].Key) == "b" {
			return http.StatusForbidden
		}
		return http.StatusOK
	})
	h.pass("a1")
	h.Write("b1")
	site.Await(t, "the third request for a token", func() error {
		if tokens.Load() < 3 {
			return errors.New("it has not come")
		}
		return nil
	})
	h.Write("a2")
	h.awaitEvents(102)
	if strings.Contains(bridge.Output(), "has no login") {
		t.Error("a request has waited for the token server")
	}
}

func TestCertificates(t *testing.T) {
	h := newHook(t, site.WAL)
	ours, foreign, clients := certs.NewAuthority("ours"), certs.NewAuthority("foreign"), x509.NewCertPool()
	clients.AppendCertsFromPEM([]byte(ours.Pem))
	server, wrong, right := ours.Server(), foreign.Client("walferry"), ours.Client("walferry")
	certificate, err := tls.X509KeyPair([]byte(server.Cert), []byte(server.Key))
	h.Check(err)
	h.Endpoint = brokers.NewEndpoint(h.Site, &tls.Config{
		Certificates: []tls.Certificate{certificate}, ClientCAs: clients, ClientAuth: tls.RequireAndVerifyClientCert,
	})
	h.endpoints(strings.Replace(h.YAML(), "https:", "http:", 1)) // the server answers 400
	h.SetUp(letters)
	h.Write("a1")
	bridge := h.Run()
	bridge.AwaitOutput("check the scheme")
	bridge.Kill()

	h.Options = fmt.Sprintf(", ca_file: %s, cert_file: %s, key_file: %[2]s", h.file("ca", foreign.Pem), h.file("pair", wrong.Cert+wrong.Key))
	h.endpoints(h.YAML())
	h.Use(letters)
	h.Do(1, "doctor", "unknown authority")
	bridge = h.Run()
	bridge.AwaitOutput("unknown authority")
	h.file("ca", ours.Pem)
	bridge.AwaitOutput("certificate required")
	h.file("pair", right.Cert+right.Key)
	h.Expect("a1")
	h.awaitLetters("")
}
