package nats

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const secret = "s3cr3t-of-the-test"

func file(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// logins checks that walferry publishes with each of the good keys of sink.nats, and says the text with each of the bad ones.
func (w *world) logins(good []string, bad map[string]string, secrets ...string) {
	w.t.Helper()
	s := site.New(w.t)
	for i, keys := range good {
		w.configure(s, keys, "", "")
		s.Do(0, "init")
		bridge := s.Run()
		insert(s, i, i)
		w.awaitMessages(i + 1)
		s.Do(0, "doctor")
		bridge.Stop()
	}
	for keys, text := range bad {
		w.configure(s, keys, "", "")
		s.Do(1, "doctor", text)
		s.Do(1, "run", text)
	}
	for _, secret := range append(secrets, secret) {
		if strings.Contains(s.Said(), secret) {
			w.t.Errorf("walferry has printed %s", secret)
		}
	}
}

type key struct {
	nkeys.KeyPair
	public, seed string
}

func newKey(t *testing.T, prefix nkeys.PrefixByte) key {
	t.Helper()
	pair, err := nkeys.CreatePair(prefix)
	must(t, err)
	public, err := pair.PublicKey()
	seed, seedErr := pair.Seed()
	must(t, errors.Join(err, seedErr))
	return key{pair, public, string(seed)}
}

const refused = "check the login in sink.nats"

func TestPasswordAndNKey(t *testing.T) {
	t.Parallel()
	user, stranger := newKey(t, nkeys.PrefixByteUser), newKey(t, nkeys.PrefixByteUser)
	w := own(t, servers.NATSOptions{Config: fmt.Sprintf("authorization {users: [{user: u, password: %q}, {nkey: %s}]}", secret, user.public)}, nats.UserInfo("u", secret))
	url := func(password string) string { return "url: 'nats://u:" + password + "@" + w.Nodes[0].Addr() + "'" }
	w.logins(
		[]string{url(secret), "username: u, password_file: " + file(t, secret+"\n"), "nkey_file: " + file(t, user.seed+"\r\n")},
		map[string]string{"": refused, url(secret + "x"): refused, "nkey_file: " + file(t, stranger.seed): refused},
		user.seed, stranger.seed)
}

func TestTokenFileIsReadAgain(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{Config: fmt.Sprintf("authorization {token: %q}", secret)}, nats.Token(secret))
	path := file(t, secret)
	s := w.site("token_file: "+path, "", "")
	s.Do(0, "init")
	bridge := s.Run()
	bridge.AwaitState("streaming")
	must(t, os.WriteFile(path, []byte(secret+"-next"), 0o600))
	must(t, w.Kill())
	must(t, w.Start(t.Context()))
	bridge.AwaitOutput("Authorization Violation")
	must(t, os.WriteFile(path, []byte(secret), 0o600))
	insert(s, 1, 1)
	w.awaitMessages(1)
	if strings.Contains(s.Said(), secret) {
		t.Error("walferry has printed the token")
	}
}

// sign returns a JWT of NATS about subject.
func (k key) sign(t *testing.T, subject key, claims map[string]any) string {
	t.Helper()
	claims["version"] = 2
	body, err := json.Marshal(map[string]any{"iat": time.Now().Unix() - 60, "iss": k.public, "sub": subject.public, "name": claims["type"], "nats": claims})
	must(t, err)
	encode := base64.RawURLEncoding.EncodeToString
	signed := encode([]byte(`{"typ":"JWT","alg":"ed25519-nkey"}`)) + "." + encode(body)
	signature, err := k.Sign([]byte(signed))
	must(t, err)
	return signed + "." + encode(signature)
}

// operated returns the configuration of a server whose one account has these limits of JetStream, and the key of that account.
func operated(t *testing.T, limits map[string]any) (conf string, account key) {
	t.Helper()
	operator, system, account := newKey(t, nkeys.PrefixByteOperator), newKey(t, nkeys.PrefixByteAccount), newKey(t, nkeys.PrefixByteAccount)
	maps.Copy(limits, map[string]any{"subs": -1, "data": -1, "payload": -1, "conn": -1})
	return fmt.Sprintf("operator: %q\nsystem_account: %s\nresolver: MEMORY\nresolver_preload {%[2]s: %q, %s: %q}",
		operator.sign(t, operator, map[string]any{"type": "operator"}), system.public, operator.sign(t, system, map[string]any{"type": "account"}),
		account.public, operator.sign(t, account, map[string]any{"type": "account", "limits": limits})), account
}

// credentials returns the file of a user that the account k has signed.
func (k key) credentials(t *testing.T, user key) string {
	t.Helper()
	return file(t, fmt.Sprintf("-----BEGIN NATS USER JWT-----\n%s\n------END NATS USER JWT------\n\n"+
		"-----BEGIN USER NKEY SEED-----\n%s\n------END USER NKEY SEED------\n",
		k.sign(t, user, map[string]any{"type": "user", "subs": -1, "data": -1, "payload": -1}), user.seed))
}

func TestCredentialsFile(t *testing.T) {
	t.Parallel()
	conf, account := operated(t, map[string]any{"disk_storage": -1, "streams": -1, "consumer": -1, "mem_storage": -1})
	user := newKey(t, nkeys.PrefixByteUser)
	good := account.credentials(t, user)
	own(t, servers.NATSOptions{Config: conf}, nats.UserCredentials(good)).logins([]string{"credentials_file: " + good},
		map[string]string{"credentials_file: " + newKey(t, nkeys.PrefixByteAccount).credentials(t, user): refused}, user.seed, "eyJ")
}

func TestTLS(t *testing.T) {
	t.Parallel()
	ofServer := certs.NewAuthority("servers")
	ofClient := certs.NewAuthority("clients")
	serverCA := ofServer.File(t)
	clientCA := ofClient.File(t)
	serverCert, serverKey := ofServer.Server().Files(t)
	clientCert, clientKey := ofClient.Client("walferry").Files(t)
	w := own(t, servers.NATSOptions{Config: fmt.Sprintf("tls {cert_file: %q, key_file: %q, ca_file: %q, verify: true, timeout: 60}", serverCert, serverKey, clientCA)},
		nats.RootCAs(serverCA), nats.ClientCert(clientCert, clientKey))
	client := ", cert_file: " + clientCert + ", key_file: " + clientKey + "}"
	w.logins([]string{"tls: {enabled: true, ca_file: " + serverCA + client}, map[string]string{
		"tls: {enabled: true, ca_file: " + clientCA + client:                     "check sink.nats.tls.ca_file",
		"tls: {enabled: true, server_name: other, ca_file: " + serverCA + client: "check sink.nats.tls.ca_file",
		"url: 'tls://" + shared(t).Nodes[0].Addr() + "'":                         "turn TLS on in the server",
	})
	// With TLS 1.3 the server's refusal races with its closing of the connection, so the text varies.
	w.site("tls: {enabled: true, ca_file: "+serverCA+"}", "", "").Do(1, "doctor", "connect to NATS")
}

func TestDocumentedRights(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(repo.Path("docs/guides/nats.md"))
	must(t, err)
	rights := string(regexp.MustCompile(`(?s)permissions: \{\n.*?\n\}`).Find(page))
	w := own(t, servers.NATSOptions{Config: fmt.Sprintf("authorization {users: [{user: admin, password: a}, {user: u, password: %q, %s}]}", secret, rights)},
		nats.UserInfo("admin", "a"))
	s := site.New(t)
	configure := func(topic string) {
		s.Configure(`databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: $NAME, outbox: [{table: outbox, on_poison: dead_letter, topic: '` + topic + `'}]}]
checkpoint: {interval: 100ms}
sink: {nats: {url: '` + w.URL() + `', username: u, password: ` + secret + `}}`)
	}
	configure("outbox.event.{aggregatetype}")
	s.Do(0, "init")
	bridge := s.Run()
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('a..b', 'k', 'placed', '0')")
	insert(s, 1, 20)
	s.CaughtUp()
	s.Do(0, "dlq list", "no NATS subject")
	s.Do(1, "doctor", "1 is open")
	s.Start("reconcile").Wait()
	s.Do(0, "replay --from-table --dry-run", "not checked: the permission to publish to NATS")
	s.Do(0, "replay --from-table")
	bridge.Stop()
	said := regexp.MustCompile("not checked: .*|needs only a few of its permissions").ReplaceAllString(s.Said(), "")
	if strings.Contains(said, "ermission") {
		t.Fatal("a right is missing")
	}
	configure("forbidden")
	s.Do(0, "init", "added forbidden")
	insert(s, 21, 21)
	s.Do(1, "run", `Permissions Violation for Publish to \"forbidden\"`, "docs/guides/nats.md")
}

func TestADryRunChecksTheRightToPublish(t *testing.T) {
	t.Parallel()
	const users = `authorization {users: [{user: u, password: p, permissions: {publish: {deny: ["replay.>"]}}}]}`
	w := own(t, servers.NATSOptions{Config: users}, nats.UserInfo("u", "p"))
	s := w.site("username: u, password: p", "", "")
	s.Do(0, "init")
	insert(s, 1, 1)
	s.Do(1, "replay --from-table --dry-run", `Permissions Violation for Publish to "replay.`)
	if said := s.Do(0, "replay --from-table --in-place --dry-run"); strings.Contains(said, "not checked") {
		t.Errorf("the right was not checked:\n%s", said)
	}
}
