package world

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// ServeHTTPS returns the URL of a server whose certificate the authority has signed.
func ServeHTTPS(t *testing.T, ca *certs.Authority, handler http.Handler) string {
	t.Helper()
	certificate, err := tls.LoadX509KeyPair(ca.Server().Files(t))
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(handler)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.URL
}

// TokenHeader begins every token. It says that there is no signature, which Kafka's built-in validator accepts.
const TokenHeader = "eyJhbGciOiJub25lIn0" // {"alg":"none"}

// ReplacePassword replaces the password in a file.
func ReplacePassword(t *testing.T, file, password string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(password), 0o600); err != nil {
		t.Fatal(err)
	}
}

// What no log line and no error may show.
const (
	SecretKey      = "s3cret-key"
	SecretPayload  = "s3cret-payload"
	SecretPassword = "s3cret-p4ssword"
	WrongPassword  = "s3cret-but-wr0ng"
	privateKey     = "PRIVATE KEY"
)

// Parts of the hints in internal/bridge/errors.go.
const (
	CheckCertificate = "check the CA, the host name and the validity of the certificate"
	CheckLogin       = "check user, password, client certificate and pg_hba.conf"
	ClientRefused    = "it may require a client certificate"
	CheckSASL        = "check kafka.sasl"
)

// In returns the world for a subtest, with a configuration of its own.
func (w *World) In(t *testing.T) *World {
	sub, cfg := *w, *w.Cfg
	cfg.Databases = slices.Clone(cfg.Databases)
	sub.T, sub.Cfg = t, &cfg
	return &sub
}

// RunVerbosely is run for a bridge that logs all it has to say.
func (w *World) RunVerbosely(until string) *Running {
	w.T.Helper()
	return w.Start(w.Options(until, zerolog.DebugLevel))
}

// KeepsSecrets looks for secrets in what a bridge that has ended said.
func (r *Running) KeepsSecrets() {
	r.T.Helper()
	said := r.Log.String() + r.Bridge.Status().LastError + fmt.Sprint(r.Err)
	for _, secret := range []string{SecretKey, SecretPayload, SecretPassword, WrongPassword, privateKey, TokenHeader} {
		if strings.Contains(said, secret) {
			r.T.Errorf("%q is in the log or in an error", secret)
		}
	}
}

// retriedARefusal reports whether a log has a retry of anything but a broken connection. A server that rejects a client certificate closes the
// connection, and with TLS 1.3 the client may see that before the alert.
func retriedARefusal(log string) bool {
	for line := range strings.Lines(log) {
		broken := strings.Contains(line, "connection reset by peer") || strings.Contains(line, "broken pipe")
		if strings.Contains(line, "session failed, trying again") && !broken {
			return true
		}
	}
	return false
}

// Refused makes sure that a bridge stops at its first attempt for something that somebody has to do, and
// that the error says all the parts.
func (w *World) Refused(parts ...string) {
	w.T.Helper()
	r := w.RunVerbosely("")
	err := r.Wait()
	if errors.Is(err, context.DeadlineExceeded) || retriedARefusal(r.Log.String()) {
		w.T.Errorf("it has waited or tried again before it ended with %v", err)
	}
	e, ok := errors.AsType[*bridge.Error](err)
	if !ok || e.Class != bridge.Fatal || e.Hint == "" {
		w.T.Fatalf("ended with %v, want a fatal error with a hint", err)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			w.T.Errorf("the error does not say %q: %v", part, err)
		}
	}
	r.KeepsSecrets()
}

// SecurePostgres starts a server that lets each role in by one way only, and makes a world
// in it.
func SecurePostgres(t *testing.T) (*servers.PG, *World) {
	t.Helper()
	pg := OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{})
	// The file exists and stays the server's.
	err := os.WriteFile(filepath.Join(pg.DataDir(), "pg_hba.conf"), []byte(`
host    all postgres        127.0.0.1/32 trust
hostssl all encrypted       127.0.0.1/32 trust
hostssl all certified       127.0.0.1/32 cert
host    all known,powerless 127.0.0.1/32 scram-sha-256
`), 0o600)
	if err == nil {
		err = pg.SetConf(t.Context(), nil) // reload
	}
	if err != nil {
		t.Fatal(err)
	}
	w := New(t, pg.DSN("postgres"), nil)
	w.Exec("CREATE ROLE encrypted LOGIN REPLICATION")
	w.Exec("CREATE ROLE certified LOGIN REPLICATION")
	w.Exec("CREATE ROLE known LOGIN REPLICATION PASSWORD '" + SecretPassword + "'")
	w.Exec("CREATE ROLE powerless LOGIN PASSWORD '" + SecretPassword + "'")
	return pg, w
}

// KafkaConfig reads keys of the section kafka, as YAML in flow style.
func KafkaConfig(t *testing.T, broker string, keys ...string) config.Kafka {
	t.Helper()
	return ParseConfig(t, fmt.Sprintf(`
databases: [{name: x, dsn: "postgres://x@127.0.0.1/x", slot: x, publication: x}]
kafka: {brokers: [%q], %s}
`, broker, strings.Join(keys, ", "))).Kafka
}

func SaslKeys(mechanism, user, password string) string {
	return fmt.Sprintf("sasl: {mechanism: %s, username: %s, password: %q}", mechanism, user, password)
}

func AdminOf(t *testing.T, broker *servers.Broker) *kadm.Client {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(broker.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return kadm.NewClient(client)
}

// SecureKafka starts a broker that has a listener for each way in. "admin" may do everything,
// "limited" what a test grants; both have the same password.
func SecureKafka(t *testing.T, ca *certs.Authority) *servers.Broker {
	t.Helper()
	const (
		listener = "listener.name."
		scram    = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
		plain    = `org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="` + SecretPassword + `";`
	)
	opts := servers.KafkaOptions{
		Listeners: map[string]string{
			"TLS": "SSL", "ELSEWHERE": "SSL", "EXPIRED": "SSL", "MUTUAL": "SSL", "LOGIN": "SASL_SSL", "SCRAM": "SASL_PLAINTEXT", "TOKEN": "SASL_PLAINTEXT",
			"ASTRAY": "PLAINTEXT", "FIREWALLED": "PLAINTEXT",
		},
		Advertised: map[string]string{"ASTRAY": servers.HeldAddr(t), "FIREWALLED": servers.DroppingAddr(t)},
		Properties: map[string]string{
			"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"super.users":           "User:ANONYMOUS;User:admin;User:CN=walferry",

			listener + "mutual.ssl.client.auth":               "required",
			listener + "login.sasl.enabled.mechanisms":        "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
			listener + "login.plain.sasl.jaas.config":         plain,
			listener + "login.scram-sha-256.sasl.jaas.config": scram,
			listener + "login.scram-sha-512.sasl.jaas.config": scram,
			listener + "scram.sasl.enabled.mechanisms":        "SCRAM-SHA-512",
			listener + "scram.scram-sha-512.sasl.jaas.config": scram,

			listener + "token.sasl.enabled.mechanisms":               "OAUTHBEARER",
			listener + "token.oauthbearer.sasl.jaas.config":          "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
			listener + "token.oauthbearer.connections.max.reauth.ms": "2000",
		},
	}
	for name, pair := range map[string]certs.KeyPair{
		"tls": ca.Server(), "elsewhere": ca.Elsewhere(), "expired": ca.Expired(), "mutual": ca.Server(), "login": ca.Server(),
	} {
		ssl := listener + name + ".ssl."
		opts.Properties[ssl+"keystore.type"] = "PEM"
		opts.Properties[ssl+"keystore.certificate.chain"] = pair.Cert
		opts.Properties[ssl+"keystore.key"] = pair.Key
		opts.Properties[ssl+"truststore.type"] = "PEM"
		opts.Properties[ssl+"truststore.certificates"] = ca.Pem
	}
	for _, mechanism := range []string{"SCRAM-SHA-256", "SCRAM-SHA-512"} {
		for _, user := range []string{"admin", "limited"} {
			opts.FormatArgs = append(opts.FormatArgs, "--add-scram", fmt.Sprintf("%s=[name=%s,password=%s]", mechanism, user, SecretPassword))
		}
	}
	broker, err := servers.Kafka(context.Background(), opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of Kafka:\n%s", broker.Log())
		}
		if err := broker.Close(); err != nil {
			t.Error(err)
		}
	})
	return broker
}
