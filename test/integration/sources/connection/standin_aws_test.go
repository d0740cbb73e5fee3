package connection

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/world"
)

const awsRegion = "eu-west-1"

// awsAccount has one valid key at a time, and keeps it in a file of credentials. It checks signatures without AWS's libraries.
type awsAccount struct {
	t    *testing.T
	file string

	mu     sync.Mutex
	key    int
	logins map[string]int // accepted with the present key, by kind

	throttles atomic.Pointer[func() bool] // if not nil, it says whether MSK has too many logins for another
}

func newAWSAccount(t *testing.T) *awsAccount {
	a := &awsAccount{t: t, file: filepath.Join(t.TempDir(), "credentials")}
	a.rotate()
	return a
}

// env has the variables of a process that uses the account. It looks for no instance metadata.
func (a *awsAccount) env() []string {
	return []string{"AWS_EC2_METADATA_DISABLED=true", "AWS_SHARED_CREDENTIALS_FILE=" + a.file}
}

// rotate replaces the key, and revokes the old one.
func (a *awsAccount) rotate() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.key, a.logins = a.key+1, map[string]int{}
	a.write(fmt.Sprintf("[default]\naws_access_key_id = KEY%d\naws_secret_access_key = %s%[1]d\naws_session_token = %[3]s\n", a.key, world.SecretPassword, world.SecretKey))
}

func (a *awsAccount) write(credentials string) {
	if err := errors.Join(os.WriteFile(a.file+"~", []byte(credentials), 0o600), os.Rename(a.file+"~", a.file)); err != nil {
		a.t.Fatal(err)
	}
}

// hasSeen returns nil if each kind of login has used the present key.
func (a *awsAccount) hasSeen(kinds ...string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, kind := range kinds {
		if a.logins[kind] == 0 {
			return fmt.Errorf("no login of kind %s among %v", kind, a.logins)
		}
	}
	return nil
}

// accepts checks a presigned URL by Signature Version 4. It must be for that service and host, and have those parameters.
func (a *awsAccount) accepts(kind, signed, service, host string, want map[string]string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	u, err := url.Parse(signed)
	if err != nil || u.Host != host {
		return false
	}
	query := u.Query()
	for name, value := range want {
		if query.Get(name) != value {
			return false
		}
	}
	signature, date := query.Get("X-Amz-Signature"), query.Get("X-Amz-Date")
	query.Del("X-Amz-Signature")
	query.Del("User-Agent") // added after the signing
	hash := func(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
	day, _, _ := strings.Cut(date, "T")
	scope := []string{day, awsRegion, service, "aws4_request"}
	request := "GET\n/\n" + strings.ReplaceAll(query.Encode(), "+", "%20") + "\nhost:" + host + "\n\nhost\n" + hash("")
	key := fmt.Appendf(nil, "AWS4%s%d", world.SecretPassword, a.key)
	for _, part := range append(scope, "AWS4-HMAC-SHA256\n"+date+"\n"+strings.Join(scope, "/")+"\n"+hash(request)) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	if signature != hex.EncodeToString(key) || query.Get("X-Amz-Security-Token") != world.SecretKey {
		return false
	}
	a.logins[kind]++
	return true
}

// rds starts a relay to a Postgres that trusts its clients. Like RDS, it speaks TLS and asks for a token as the password.
func (a *awsAccount) rds(admin string, ca *certs.Authority) (addr string) {
	server, err := pgx.ParseConfig(admin)
	if err != nil {
		a.t.Fatal(err)
	}
	pair := ca.Server()
	certificate, err := tls.X509KeyPair([]byte(pair.Cert), []byte(pair.Key))
	if err != nil {
		a.t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		a.t.Fatal(err)
	}
	a.t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.ReadFull(conn, make([]byte, 8)) // SSLRequest
				_, _ = conn.Write([]byte("S"))
				a.relay(tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{certificate}}), net.JoinHostPort(server.Host, fmt.Sprint(server.Port)))
			}()
		}
	}()
	return listener.Addr().String()
}

func (a *awsAccount) relay(client net.Conn, to string) {
	backend := pgproto3.NewBackend(client, client)
	first, err := backend.ReceiveStartupMessage()
	if err != nil {
		return
	}
	if startup, ok := first.(*pgproto3.StartupMessage); ok {
		backend.Send(&pgproto3.AuthenticationCleartextPassword{})
		_ = backend.Flush()
		answer, _ := backend.Receive()
		password, ok := answer.(*pgproto3.PasswordMessage)
		user, kind := startup.Parameters["user"], "sql"
		if startup.Parameters["replication"] != "" {
			kind = "replication"
		}
		if !ok || !a.accepts(kind, "https://"+password.Password, "rds-db", client.LocalAddr().String(), map[string]string{"Action": "connect", "DBUser": user}) {
			backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "28000", Message: fmt.Sprintf("PAM authentication failed for user %q", user)})
			_ = backend.Flush()
			return
		}
	}
	server, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	packet, _ := first.Encode(nil)
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, io.MultiReader(bytes.NewReader(packet), client))
	}()
	_, _ = io.Copy(client, server)
}

var bearerToken = regexp.MustCompile("auth=Bearer ([^\x01]*)")

// msk makes a cluster check the tokens of clients that log in, and ask for another after a while.
func (a *awsAccount) msk(k *world.StandIn) {
	world.Answer(k, func(r *kmsg.SASLHandshakeRequest, response *kmsg.SASLHandshakeResponse) bool {
		response.SupportedMechanisms = []string{"OAUTHBEARER"}
		if r.Mechanism != "OAUTHBEARER" {
			response.ErrorCode = kerr.UnsupportedSaslMechanism.Code
		}
		return true
	})
	world.Answer(k, func(r *kmsg.SASLAuthenticateRequest, response *kmsg.SASLAuthenticateResponse) bool {
		var signed []byte
		if token := bearerToken.FindSubmatch(r.SASLAuthBytes); token != nil {
			signed, _ = base64.RawURLEncoding.DecodeString(string(token[1]))
		}
		response.SessionLifetimeMillis = 5000
		if throttles := a.throttles.Load(); throttles != nil && (*throttles)() {
			response.ErrorCode = kerr.SaslAuthenticationFailed.Code
			response.ErrorMessage = new("[5a1c7e0e-0000-4000-8000-000000000000]: Too many connects")
			return true
		}
		if !a.accepts("kafka", string(signed), "kafka-cluster", "kafka."+awsRegion+".amazonaws.com", map[string]string{"Action": "kafka-cluster:Connect"}) {
			response.ErrorCode, response.ErrorMessage = kerr.SaslAuthenticationFailed.Code, new("Access denied")
		}
		return true
	})
}
