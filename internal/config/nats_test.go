package config

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nkeys"
)

const natsSecret = "s3cr3t"

var natsDefaults = NATS{
	Stream:           NATSStream{Name: "walferry", MaxAge: 168 * time.Hour, MaxBytes: 4 << 30, DuplicateWindow: 2 * time.Minute},
	CheckpointBucket: "walferry_checkpoints", DeadLetterStream: "walferry_dead_letters",
}

// withNATS returns a configuration with these keys of sink.nats, and of an outbox table.
func withNATS(keys, table string) string {
	return "databases: [{name: a, dsn: host=localhost, slot: s, publication: p, outbox: [{table: t, " + table + "}]}]\nsink: {nats: {" + keys + "}}\n"
}

func TestNATSLogin(t *testing.T) {
	for url, want := range map[Secret]string{
		"h":                                  "[nats://h]   ",
		"nats://u:p%2F%40@a:1, tls://[::1]/": "[nats://a:1 tls://[::1]] u p/@ ",
		"WSS://t@a/nats/,ws://b":             "[wss://a/nats/ ws://b]   t",
		"nats://t@a,nats://t@b":              "[nats://a nats://b]   t",
	} {
		l, err := (&NATS{URL: url}).Load()
		if got := fmt.Sprintln(l.Servers, l.Username, l.Password.Reveal(), l.Token.Reveal()); err != nil || got != want+"\n" {
			t.Errorf("%s: got %q and %v, want %q", url.Reveal(), got, err, want)
		}
	}
}

func TestNATSHasCheckpointsAndHidesSecrets(t *testing.T) {
	c := parse(t, withNATS("url: 'nats://u:"+natsSecret+"@h'", "on_poison: dead_letter, park_keys: true"))
	if c.lacksState() != "" || c.State.Store != "" || c.Sink.Name() != "NATS" {
		t.Errorf("it lacks %q, and has the store %q and the name %q", c.lacksState(), c.State.Store, c.Sink.Name())
	}
	if all := fmt.Sprintf("%#v %q", c, c.Warnings()); !strings.Contains(all, "in clear text") || strings.Contains(all, natsSecret) {
		t.Errorf("got %s, want a warning and no password", all)
	}
}

func TestNATSErrors(t *testing.T) {
	hermetic(t)
	user, _ := nkeys.CreateUser()
	seed, _ := user.Seed()
	const url = "url: h, "
	for _, test := range []struct{ text, want string }{
		{withNATS("token: "+natsSecret, ""), "sink.nats.url is required"},
		{withNATS("url: 'http://u:"+natsSecret+"@h'", ""), "sink.nats.url must be nats://"},
		{withNATS("url: 'nats://u:1/"+natsSecret+"@h'", ""), "give a password with special characters in sink.nats.password"},
		{withNATS("url: 'nats://u:1,"+natsSecret+"@h'", ""), "sink.nats.url must be"},
		{withNATS("url: 'nats://u:a@h,nats://u:"+natsSecret+"@i'", ""), "the same login"},
		{withNATS("url: 'nats://"+natsSecret+"@h', token: t", ""), "sink.nats.token must not be set together with the login in url"},
		{withNATS("url: 'wss://u:1/"+natsSecret+"@h'", ""), "sink.nats.url must be"},
		{withNATS("url: 'wss://h,tls://i'", ""), "WebSockets for all servers"},
		{withNATS("url: 'wss://h', tls_handshake_first: true", ""), "must be left out with WebSockets"},
		{withNATS(url+"domain: a.b", ""), "sink.nats.domain must be"},
		{withNATS(url+"inbox_prefix: '_INBOX_a.>'", ""), "sink.nats.inbox_prefix must be"},
		{withNATS(url+"inbox_prefix: replies", "topic: replies.x"), "inbox_prefix are reserved"},
		{withNATS(url+"username: u", ""), "sink.nats.password is required"},
		{withNATS(url+"password: "+natsSecret, ""), "sink.nats.username is required"},
		{withNATS(url+"token_file: "+natsSecret, ""), "sink.nats.token_file names a file that cannot be read"},
		{withNATS(url+"nkey_file: "+write(t, "nkey", natsSecret), ""), "without a user's seed"},
		{withNATS(url+"credentials_file: "+write(t, "creds", string(seed)), ""), "use nkey_file"},
		{withNATS(url+"tls: {ca_file: f}", ""), "sink.nats.tls.enabled must be true"},
		{withNATS(url+"tls: {enabled: true, cert_file: f}", ""), "sink.nats.tls.key_file is required"},
		{withNATS(url+"stream: {name: a.b}", ""), "sink.nats.stream.name must be"},
		{withNATS(url+"stream: {max_age: 1m}", ""), "at least duplicate_window"},
		{withNATS(url+"stream: {max_bytes: 1KiB}", ""), "above sink.max_record"},
		{withNATS(url+"dead_letter_stream: walferry", ""), "must differ"},
		{withNATS(url+"replicas: 6", ""), "from 1 to 5"},
		{withNATS(url+"checkpoint_bucket: b", "") + "state: {store: postgres}\n", "must be left out with state.store"},
		{withNATS(url, "columns: {partition: p}"), "JetStream has no partitions"},
		{withNATS(url, "") + "delivery: exactly_once\n", "NATS cannot commit events and checkpoints together"},
	} {
		if got := errorsOf(t, test.text); !strings.Contains(got, test.want) || strings.Contains(got, natsSecret) || strings.Contains(got, string(seed)) {
			t.Errorf("%sgot %s, want %s", test.text, got, test.want)
		}
	}
}

func TestTheRestOfASecretIsNotShownAsAKey(t *testing.T) {
	for _, text := range []string{
		withNATS("url: h, username: u, password: ab,"+natsSecret, ""),
		withNATS("token: ab,cd,"+natsSecret+", url: h", ""),
		"kafka: {schema_registry: {headers: {Authorization: ab," + natsSecret + "}}}",
	} {
		if got := errorsOf(t, text); !strings.Contains(got, "a text that has a comma") || strings.Contains(got, natsSecret) {
			t.Errorf("%s: got %s, want advice without the secret", text, got)
		}
	}
}

func FuzzNATSURL(f *testing.F) {
	f.Add("tls://u:p%2F@h:1,i")
	f.Add("nats://u:1/p@h")
	f.Add("wss://u:1/p%40h")
	f.Fuzz(func(t *testing.T, text string) {
		var l NATSLogin
		if l.parse(Secret(text)) != nil {
			return
		}
		if len(l.Servers) == 0 || strings.Contains(strings.Join(l.Servers, ""), "@") {
			t.Errorf("%q gives %q", text, l.Servers)
		}
	})
}

// Release 0.10.0 had the default 4GiB, and has stored no hash for it.
func TestTheSizeOfAStreamKeepsItsHash(t *testing.T) {
	for _, test := range []struct {
		stream            string
		isDefault, hashed bool
	}{{"", true, false}, {"max_bytes: 4GiB", false, false}, {"max_bytes: 0B", false, false}, {"max_bytes: 5GiB", false, true}} {
		c := parse(t, withNATS("url: h, stream: {"+test.stream+"}", ""))
		_, hashed := KeyHashes(Alone(c, c.Databases[0]))["sink.nats.stream.max_bytes"]
		if isDefault := c.Sink.NATS.Stream.HasDefaultSize(); isDefault != test.isDefault || hashed != test.hashed {
			t.Errorf("%+v: got the default: %t, and a hash: %t", test, isDefault, hashed)
		}
	}
}
