package nats

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// usesEverything runs the commands that create, write and read each kind of stream, with these keys of sink.nats.
func (w *world) usesEverything(keys string) *site.Site {
	w.t.Helper()
	s := w.site(keys, "on_poison: dead_letter", "")
	s.Do(0, "init")
	bridge := s.Run()
	insert(s, 1, 20) // enough to be read back by a consumer
	s.CaughtUp()
	w.awaitMessages(20)
	s.Do(0, "doctor")
	s.Do(0, "reconcile")
	s.Do(0, "replay --from-table", "20 to replay.")
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('a..b', 'k', 'placed', '0')")
	s.CaughtUp()
	s.Do(0, "dlq list", "no NATS subject")
	bridge.Stop()
	return s
}

// limited returns the configuration of a server whose clients are in an account with these limits.
func limited(limits string) string {
	return "accounts {A {jetstream {" + limits + "}, users: [{user: a, password: a}]}}\nno_auth_user: a\n"
}

func TestAccountWithTiers(t *testing.T) {
	t.Parallel()
	conf, account := operated(t, map[string]any{"tiered_limits": map[string]any{
		"R1": map[string]any{"disk_storage": 512 << 20, "streams": 5, "consumer": 10, "max_bytes_required": true},
	}})
	path := account.credentials(t, newKey(t, nkeys.PrefixByteUser))
	w := own(t, servers.NATSOptions{Config: conf}, nats.UserCredentials(path))
	w.site("replicas: 3, credentials_file: "+path, "", "").Do(1, "init", "the account has no tier R3")
	w.usesEverything("credentials_file: " + path)
}

func TestDoctorAndInitAgreeOnWhatDoesNotFit(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ limits, stream, want string }{
		{"max_streams: 2", "", "max_streams: 2, and none is left"},
		{"max_file: 1MB", "", "the account has no room"},
		{"max_file: 1GB", "max_bytes: 2GiB", "max_bytes does not fit the account: 0 B of 1.0 GiB are reserved"},
		{"max_bytes_required: true", "max_bytes: 0B", "each stream needs max_bytes"},
	} {
		w, s := own(t, servers.NATSOptions{Config: limited(test.limits)}), site.New(t)
		s.Configure(`databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: $NAME, outbox: [{table: outbox}]}]
sink: {nats: {url: '` + w.URL() + `', stream: {` + test.stream + `}}}`)
		s.Do(1, "doctor", test.want)
		s.Do(1, "init", test.want)
	}
}

func TestDoctorWarnsBeforeTheAccountIsFull(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{Config: limited("max_file: 1MB")})
	w.stream(nil)
	_, err := w.js.Publish(t.Context(), w.name+".order", make([]byte, 900<<10))
	must(t, err)
	if got, want := w.findings(), "warning: is at least 80 % full: 0 B of 1.0 MiB are reserved, and 900 KiB used"; !strings.Contains(got, want) {
		t.Errorf("got\n%swant %s", got, want)
	}
}

// listener returns the address of a port that the server has chosen itself.
func (w *world) listener(kind string) string {
	w.t.Helper()
	found := regexp.MustCompile("Listening for " + kind + ` \w+ on (\S+)`).FindStringSubmatch(w.Nodes[0].Log())
	if found == nil {
		w.t.Fatalf("the server does not listen for %s:\n%s", kind, w.Nodes[0].Log())
	}
	return found[1]
}

func TestNoStreamStoresTheReplies(t *testing.T) {
	t.Parallel()
	shared(t).site("inbox_prefix: $STREAM.replies", "", "").Do(1, "init", "would also store the replies")
}

func TestTLSHandshakeFirst(t *testing.T) {
	t.Parallel()
	ca := certs.NewAuthority("ca")
	cert, key := ca.Server().Files(t)
	w := own(t, servers.NATSOptions{Config: fmt.Sprintf("tls {cert_file: %q, key_file: %q, handshake_first: true, timeout: 60}", cert, key)},
		nats.RootCAs(ca.File(t)), nats.TLSHandshakeFirst())
	keys := "tls: {enabled: true, ca_file: " + ca.File(t) + "}"
	w.site(keys, "", "").Do(1, "init", "needs sink.nats.tls_handshake_first")
	shared(t).site("tls_handshake_first: true", "", "").Do(1, "init", "leave out sink.nats.tls_handshake_first")
	w.usesEverything(keys + ", tls_handshake_first: true")
}

func TestWebSockets(t *testing.T) {
	t.Parallel()
	ca := certs.NewAuthority("ca")
	cert, key := ca.Server().Files(t)
	for server, keys := range map[string]string{
		"no_tls: true": "",
		fmt.Sprintf("tls {cert_file: %q, key_file: %q}", cert, key): "tls: {enabled: true, ca_file: " + ca.File(t) + "}",
	} {
		w := own(t, servers.NATSOptions{Config: `websocket {host: "127.0.0.1", port: -1, ` + server + "}"})
		w.usesEverything("url: '" + w.listener("websocket") + "/nats', " + keys)
	}
}
