package config

import (
	"crypto/tls"
	"errors"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/nats-io/nkeys"

	"github.com/walferry/walferry/decode"
)

// NATS sends events to NATS JetStream. The subject of an event is its topic.
type NATS struct {
	// URL is nats://host:port, the same with tls, ws or wss, or several of them with commas between. It may hold a user and a password, or a token.
	URL Secret `yaml:"url"`
	// CredentialsFile holds a user's JWT and seed, and NKeyFile only a seed. Like all files here, they are read at every connect.
	CredentialsFile string `yaml:"credentials_file"`
	NKeyFile        string `yaml:"nkey_file"`
	// Username needs exactly one of Password and PasswordFile.
	Username     string `yaml:"username"`
	Password     Secret `yaml:"password"`
	PasswordFile string `yaml:"password_file"`
	Token        Secret `yaml:"token"`
	TokenFile    string `yaml:"token_file"`
	TLS          TLS    `yaml:"tls"`
	// TLSHandshakeFirst begins with TLS, before the server's greeting.
	TLSHandshakeFirst bool `yaml:"tls_handshake_first" default:"false"`
	// Domain is that of the JetStream to use, if it is reached through a leaf node.
	Domain string `yaml:"domain"`
	// InboxPrefix takes the place of _INBOX in the subjects of replies.
	InboxPrefix string `yaml:"inbox_prefix"`
	// AtomicBatches sends the events of a busy key in atomic batches, if their stream allows that. Any other stream that takes the same subjects
	// refuses such messages, and walferry does not learn of it.
	AtomicBatches bool `yaml:"atomic_batches" default:"false" fingerprint:"omitzero"`

	Stream NATSStream `yaml:"stream"`
	// Replicas applies to the streams and the bucket that walferry creates: 1 to 5. Default 0: three in a cluster, otherwise one.
	Replicas int `yaml:"replicas" default:"0"`
	// CheckpointBucket and DeadLetterStream keep the state of all databases, unless [State] has a store.
	CheckpointBucket string `yaml:"checkpoint_bucket" default:"walferry_checkpoints"`
	DeadLetterStream string `yaml:"dead_letter_stream" default:"walferry_dead_letters"`
}

// NATSStream is the stream that `walferry init` creates for the subjects that no other stream takes. Its limits apply only then.
type NATSStream struct {
	Name string `yaml:"name" default:"walferry"`
	// MaxAge is how long a message is kept. Default 168h; 0s: no limit.
	MaxAge time.Duration `yaml:"max_age" default:"168h"`
	// MaxBytes is the size at which the stream takes no more, and events wait. The servers reserve that much. 0B: no limit.
	// Without the key, the stream gets a part of the room that JetStream has: see HasDefaultSize. The value in the tag is then
	// unused, but stored hashes and fingerprints depend on it.
	MaxBytes Size `yaml:"max_bytes" default:"4GiB"`
	// DuplicateWindow is how long the stream drops an event that is sent again after a crash. Default 2m.
	DuplicateWindow time.Duration `yaml:"duplicate_window" default:"2m"`

	sizeUnset bool // see HasDefaultSize
}

// HasDefaultSize reports whether the configuration leaves the size to walferry.
func (s NATSStream) HasDefaultSize() bool {
	return s.sizeUnset && s.MaxBytes == defaults[NATSStream]().MaxBytes
}

// DefaultSized counts the streams of c whose size is left to walferry. c may be nil.
func DefaultSized(c *Config) int {
	if c == nil {
		return 0
	}
	streams := map[[3]string]bool{}
	for _, db := range c.Databases {
		if n := For(c, db).Sink.NATS; n.Stream.HasDefaultSize() {
			streams[[3]string{strings.Join(n.Servers(), ","), n.Domain, n.Stream.Name}] = true
		}
	}
	return len(streams)
}

// NATSLogin is what a connection to NATS needs. At most one way to log in is set.
type NATSLogin struct {
	Servers         []string // URLs without secrets
	Username        string
	Password, Token Secret
	JWT             Secret        // of a credentials file
	Key             nkeys.KeyPair // of a credentials file, or of an nkey file
}

const natsPath = "sink.nats"

// IsSet reports whether events go to NATS.
func (n *NATS) IsSet() bool { return n.URL != "" }

// illegalSubject is [IllegalSubject], and also reserves the subjects of walferry's own replies.
func (n *NATS) illegalSubject(name string) string {
	rest, ok := strings.CutPrefix(name, n.InboxPrefix)
	if ok && n.InboxPrefix != "" && strings.HasPrefix(rest, ".") {
		return "names that begin with " + natsPath + ".inbox_prefix are reserved"
	}
	return IllegalSubject(name)
}

// Servers returns the URLs without their secrets.
func (n *NATS) Servers() []string {
	var l NATSLogin
	_ = l.parse(n.URL) // validation has reported it
	return l.Servers
}

// Load reads the files that the login needs.
func (n *NATS) Load() (l NATSLogin, err error) {
	if err := l.parse(n.URL); err != nil {
		return l, &keyError{natsPath + ".url", err}
	}
	switch {
	case n.CredentialsFile != "":
		err = l.readKey(natsPath+".credentials_file", n.CredentialsFile, true)
	case n.NKeyFile != "":
		err = l.readKey(natsPath+".nkey_file", n.NKeyFile, false)
	case n.Username != "":
		l.Username = n.Username
		l.Password, err = secretOrFile(n.Password, natsPath+".password_file", n.PasswordFile)
	case n.Token != "" || n.TokenFile != "":
		l.Token, err = secretOrFile(n.Token, natsPath+".token_file", n.TokenFile)
	}
	return l, err
}

func secretOrFile(given Secret, key, path string) (Secret, error) {
	if path == "" {
		return given, nil
	}
	text, err := readSecret(key, path)
	return Secret(text), err
}

// parse reads a list of URLs. Its errors show nothing of them.
func (l *NATSLogin) parse(list Secret) error {
	var user *url.Userinfo
	for text := range strings.SplitSeq(list.Reveal(), ",") {
		if text = strings.TrimSpace(text); !strings.Contains(text, "://") {
			text = "nats://" + text
		}
		u, err := url.Parse(text)
		switch {
		case err != nil, !isNATSURL(u), user == nil && u.User != nil && len(l.Servers) > 0:
			return errors.New("must be nats://host:4222, the same with tls, ws or wss, or several with commas between; " +
				"give a password with special characters in " + natsPath + ".password")
		case len(l.Servers) > 0 && isWebSocket(l.Servers[0]) != isWebSocket(u.Scheme):
			return errors.New("must use WebSockets for all servers, or for none")
		case u.User != nil && user != nil && u.User.String() != user.String():
			return errors.New("must have the same login for each server")
		case u.User != nil:
			user = u.User
		}
		server := u.Scheme + "://" + u.Host
		if isWebSocket(server) {
			server += u.EscapedPath()
		}
		l.Servers = append(l.Servers, server)
	}
	if password, ok := user.Password(); ok {
		l.Username, l.Password = user.Username(), Secret(password)
	} else {
		l.Token = Secret(user.Username())
	}
	return nil
}

func isNATSURL(u *url.URL) bool {
	if u.Hostname() == "" || u.RawQuery+u.Fragment != "" || u.Port() != "" && !isPort(u.Port()) {
		return false
	}
	if u.Scheme == "ws" || u.Scheme == "wss" {
		return !strings.Contains(u.Path, "@") // that would be the rest of a password with a slash
	}
	return (u.Scheme == "nats" || u.Scheme == "tls") && strings.Trim(u.Path, "/") == ""
}

// isWebSocket takes a URL of NATS, or its scheme.
func isWebSocket(server string) bool { return strings.HasPrefix(server, "ws") }

func (l *NATSLogin) readKey(key, path string, withJWT bool) error {
	text, err := readSecret(key, path)
	if err != nil {
		return err
	}
	content := []byte(text + "\n")
	if l.Key, err = nkeys.ParseDecoratedUserNKey(content); err != nil {
		return &keyError{key, errors.New("names a file without a user's seed, which begins with SU")}
	}
	if !withJWT {
		return nil
	}
	jwt, err := nkeys.ParseDecoratedJWT(content)
	l.JWT = Secret(jwt)
	if err != nil || !strings.HasPrefix(jwt, "eyJ") {
		return &keyError{key, errors.New("names a file without a JWT: if it has only a seed, use nkey_file")}
	}
	return nil
}

// LoadTLS is [TLS.Load] for NATS.
func (n *NATS) LoadTLS() (*tls.Config, error) {
	if !n.TLS.Enabled {
		return nil, nil
	}
	return n.TLS.load(natsPath + ".tls")
}

// natsRules checks the options of JetStream.
type natsRules struct{ *document }

// check checks sink.nats.
func (d natsRules) check(c *Config) {
	n := &c.Sink.NATS
	if !n.IsSet() {
		if *n != defaults[NATS]() {
			d.errorf(natsPath+".url", "is required for the other keys of %s to have an effect", natsPath)
		}
		return
	}
	d.natsLogin(n)
	d.natsTLS(n)
	d.natsSubjects(n)
	d.natsStreams(c)
}

// routing implements sinkRules.
func (d natsRules) routing(path string, _ *Config, r *Routing) {
	if r.Columns[decode.Role("partition")] != "" {
		database, _, _ := strings.Cut(path, ".")
		d.errorf(database, "must not have columns.partition with %s: JetStream has no partitions; put the column into topic", natsPath)
	}
}

func (d natsRules) natsLogin(n *NATS) {
	var inURL NATSLogin
	_ = inURL.parse(n.URL) // Load reports it
	first := ""
	for _, way := range []struct {
		key   string
		given bool
	}{
		{"url", inURL.Username != "" || inURL.Token != ""},
		{"credentials_file", n.CredentialsFile != ""},
		{"nkey_file", n.NKeyFile != ""},
		{"username", n.Username != ""},
		{"token", n.Token != ""},
		{"token_file", n.TokenFile != ""},
	} {
		if way.given && first != "" {
			d.errorf(natsPath+"."+way.key, "must not be set together with the login in %s", first)
		} else if way.given {
			first = way.key
		}
	}
	if n.Username != "" {
		d.oneOf(natsPath, "password", n.Password != "", "password_file", n.PasswordFile != "")
	} else if n.Password != "" || n.PasswordFile != "" {
		d.errorf(natsPath+".username", "is required with a password")
	}
	l, err := n.Load()
	d.unusable(err)
	for _, server := range l.Servers {
		u, _ := url.Parse(server)
		plain := u != nil && u.Scheme != "tls" && u.Scheme != "wss" && !n.TLS.Enabled && !n.TLSHandshakeFirst
		if plain && l.Password+l.Token != "" && !isLoopback(u.Hostname()) {
			d.warnf(natsPath+".url", "may connect to another host without TLS, and send the password or token in clear text: use tls:// or wss://")
			break
		}
	}
}

func (d natsRules) natsTLS(n *NATS) {
	const path = natsPath + ".tls"
	if n.TLSHandshakeFirst && slices.ContainsFunc(n.Servers(), isWebSocket) {
		d.errorf(natsPath+".tls_handshake_first", "must be left out with WebSockets: wss:// begins with TLS anyway")
	}
	if n.TLS != (TLS{}) && !n.TLS.Enabled {
		d.errorf(path+".enabled", "must be true for the other keys of %s to have an effect", path)
		return
	}
	_, err := n.LoadTLS()
	d.unusable(err)
	if n.TLS.InsecureSkipVerify {
		d.warnf(path+".insecure_skip_verify", "is true: any server can pretend to be the broker; use ca_file instead")
	}
}

func (d natsRules) natsSubjects(n *NATS) {
	illegal := func(token string) bool {
		return illegalText(token, 255, func(r rune) bool { return strings.ContainsRune(".*>", r) || unicode.IsSpace(r) }) != ""
	}
	if n.Domain != "" {
		d.must(!illegal(n.Domain), natsPath+".domain", "be a name without dots, blanks or wildcards")
	}
	if n.InboxPrefix != "" {
		d.must(len(n.InboxPrefix) <= 255 && !slices.ContainsFunc(strings.Split(n.InboxPrefix, "."), illegal), natsPath+".inbox_prefix",
			"be a subject of at most 255 bytes without wildcards or a final dot, such as _INBOX_walferry")
	}
}

func (d natsRules) natsStreams(c *Config) {
	n := &c.Sink.NATS
	for _, name := range [][2]string{{"stream.name", n.Stream.Name}, {"checkpoint_bucket", n.CheckpointBucket}, {"dead_letter_stream", n.DeadLetterStream}} {
		path := natsPath + "." + name[0]
		d.must(consistsOf(strings.ToLower(name[1]), lower+digits+"_-") && len(name[1]) <= 100 && !strings.HasPrefix(name[1], "KV_"), path,
			"be 1 to 100 of a-z, A-Z, 0-9, _ and -, without KV_ at its start")
		if _, given := d.nodes[path]; given && c.State.Store != "" && name[0] != "stream.name" {
			d.errorf(path, "must be left out with state.store, which keeps checkpoints and dead letters")
		}
	}
	if n.DeadLetterStream == n.Stream.Name {
		d.errorf(natsPath+".dead_letter_stream", "must differ from stream.name")
	}
	d.must(n.Replicas <= 5, natsPath+".replicas", "be from 1 to 5, or 0")
	window := n.Stream.DuplicateWindow
	d.must(window >= time.Second, natsPath+".stream.duplicate_window", "be at least 1s")
	d.must(n.Stream.MaxAge == 0 || n.Stream.MaxAge >= window, natsPath+".stream.max_age", "be at least duplicate_window, which is %v, or 0s", window)
	_, hasSize := d.nodes[natsPath+".stream.max_bytes"]
	n.Stream.sizeUnset = !hasSize
	d.must(n.Stream.MaxBytes == 0 || n.Stream.MaxBytes > c.Kafka.MaxRecord, natsPath+".stream.max_bytes", "be above sink.max_record, or 0B")
}
