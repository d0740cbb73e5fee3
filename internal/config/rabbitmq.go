package config

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/amqpfields"
)

// RabbitMQ is the server that all databases publish to, by AMQP 0-9-1. The topic of an event is its routing key.
type RabbitMQ struct {
	// URL is amqp://USER:PASSWORD@HOST:PORT/VHOST, or amqps:// for TLS. It may have several HOST:PORT with commas between them.
	// Exactly one of URL and URLFile is set.
	URL Secret `yaml:"url"`
	// URLFile is a file that holds the URL. It is read again at every connect.
	URLFile string `yaml:"url_file"`
	// Exchange gets the events; it may have {topic}, and the placeholders of a topic.
	// Default walferry; "" is the default exchange, where the topic names a queue.
	Exchange string `yaml:"exchange" default:"walferry"`
	// OnUnroutable says what happens to an event that no queue takes: wait (the default) until one does, or dead_letter.
	OnUnroutable string `yaml:"on_unroutable" default:"wait" enum:"wait|dead_letter"`
	// ConfirmTimeout is how long a confirm may take before walferry connects again: 1s to 10m. Default 30s.
	ConfirmTimeout time.Duration `yaml:"confirm_timeout" default:"30s"`
	// CAFile, CertFile, KeyFile and ServerName are as in [TLS], for amqps://. If the URL has no user, the certificate is the login.
	CAFile     string `yaml:"ca_file"`
	CertFile   string `yaml:"cert_file"`
	KeyFile    string `yaml:"key_file"`
	ServerName string `yaml:"server_name"`
}

// RabbitLogin is what a connection to RabbitMQ needs.
type RabbitLogin struct {
	Addr     string // HOST:PORT, or several with commas between them: see Nodes
	VHost    string
	User     string // empty: the client certificate is the login
	Password Secret
	TLS      *tls.Config // nil without TLS
}

// Nodes returns a login for each host.
func (l RabbitLogin) Nodes() (nodes []RabbitLogin) {
	for addr := range strings.SplitSeq(l.Addr, ",") {
		node := l
		node.Addr, node.TLS = addr, l.TLS.Clone()
		if node.TLS != nil && node.TLS.ServerName == "" {
			node.TLS.ServerName, _, _ = net.SplitHostPort(addr)
		}
		nodes = append(nodes, node)
	}
	return nodes
}

const (
	rabbitPath = "sink.rabbitmq"
	// MaxShortString is the size in bytes that AMQP allows for names, and for properties such as the message ID.
	MaxShortString = 255
	// RabbitKeyHeader has the key of an event, if there is one.
	RabbitKeyHeader = "walferry-key"
	// RabbitTombstoneHeader is "true" if an empty body stands for no value.
	RabbitTombstoneHeader = "walferry-tombstone"
	// RabbitTimeHeader has the time of an event in RFC 3339, because the property timestamp has only seconds.
	RabbitTimeHeader = "walferry-time"
)

// IsSet reports whether events go to RabbitMQ.
func (r RabbitMQ) IsSet() bool { return r.URL != "" || r.URLFile != "" }

// ExchangeOf returns the exchange for the events of a topic. Placeholders for columns stay as they are.
func (r RabbitMQ) ExchangeOf(topic string) string {
	return strings.ReplaceAll(r.Exchange, "{topic}", topic)
}

// IsRabbitHeader reports whether no event may have a header with that name: RabbitMQ acts on it and wants a list as its value, or the sink sets it.
func IsRabbitHeader(name string) bool {
	return slices.Contains([]string{"CC", "BCC", "x-death", RabbitKeyHeader, RabbitTombstoneHeader}, name)
}

// Load returns the login. It reads the files on every call.
func (r RabbitMQ) Load() (login RabbitLogin, err error) {
	key, text := rabbitPath+".url", r.URL.Reveal()
	if r.URLFile != "" {
		key += "_file"
		if text, err = readSecret(key, r.URLFile); err != nil {
			return login, err
		}
	}
	if login, err = parseRabbitURL(strings.TrimSpace(text), r.CertFile != ""); err != nil {
		return login, &keyError{key, err}
	}
	if login.TLS == nil {
		if r.CAFile+r.CertFile+r.KeyFile+r.ServerName != "" {
			err = &keyError{key, errors.New("must begin with amqps:// for the options of TLS to have an effect")}
		}
		return login, err
	}
	files := TLS{CAFile: r.CAFile, CertFile: r.CertFile, KeyFile: r.KeyFile, ServerName: cmp.Or(r.ServerName, login.TLS.ServerName)}
	login.TLS, err = files.load(rabbitPath)
	return login, err
}

// parseRabbitURL reads the URL. Its errors show no part of it.
func parseRabbitURL(text string, certificate bool) (login RabbitLogin, err error) {
	scheme, rest, _ := strings.Cut(text, "://")
	end := strings.IndexAny(rest+"/", "/?#")
	start := strings.LastIndex(rest[:end], "@") + 1
	hosts := strings.Split(rest[start:end], ",")
	for i, host := range hosts {
		if login, err = parseRabbitNode(scheme+"://"+rest[:start]+strings.TrimSpace(host)+rest[end:], certificate); err != nil {
			return RabbitLogin{}, err
		}
		hosts[i] = login.Addr
	}
	if len(hosts) > 1 && login.TLS != nil {
		login.TLS.ServerName = "" // each node has its own
	}
	login.Addr = strings.Join(hosts, ",")
	return login, nil
}

// parseRabbitNode reads a URL with one host.
func parseRabbitNode(text string, certificate bool) (login RabbitLogin, err error) {
	u, err := url.Parse(text)
	switch {
	// With a slash in the password, the user passes for the host, and the rest of the password for the path.
	case err != nil, u.Scheme != "amqp" && u.Scheme != "amqps", u.Hostname() == "", u.Port() != "" && !isPort(u.Port()),
		strings.ContainsAny(strings.TrimPrefix(u.EscapedPath(), "/"), "/@"), strings.Contains(u.Host, ","), strings.Contains(text, "#"):
		return login, errors.New("must give one URL such as amqp://USER:PASSWORD@HOST:5672/VHOST, or amqps:// for TLS, with HOST1:5672,HOST2:5672 for a cluster; " +
			"in user, password and virtual host, write special characters with a percent sign, such as %2F for /")
	case u.RawQuery != "":
		return login, errors.New("must give a URL without parameters: ca_file, cert_file, key_file and server_name are keys of their own")
	}
	port := "5672"
	if u.Scheme == "amqps" {
		port, login.TLS = "5671", &tls.Config{ServerName: u.Hostname()}
	}
	login.Addr, login.VHost = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port)), cmp.Or(strings.TrimPrefix(u.Path, "/"), "/")
	password, _ := u.User.Password()
	if login.User, login.Password = u.User.Username(), Secret(password); login.User == "" && !certificate {
		login.User, login.Password = "guest", "guest" // as RabbitMQ's clients do
	}
	if len(login.VHost) > MaxShortString {
		return RabbitLogin{}, fmt.Errorf("must give a virtual host of at most %d bytes", MaxShortString)
	}
	return login, nil
}

// rabbitRules checks the options of RabbitMQ.
type rabbitRules struct{ *document }

// check checks sink.rabbitmq. RabbitMQ cannot keep the state, so Postgres does.
func (d rabbitRules) check(c *Config) {
	r := c.Sink.RabbitMQ
	if !r.IsSet() && r == defaults[RabbitMQ]() || !d.oneOf(rabbitPath, "url", r.URL != "", "url_file", r.URLFile != "") {
		return
	}
	c.State.Store = cmp.Or(c.State.Store, StorePostgres)
	login, err := r.Load()
	d.unusable(err)
	if err == nil && login.TLS == nil && slices.ContainsFunc(login.Nodes(), isRemote) {
		d.warnf(rabbitPath, "has no TLS: the password travels in clear text; use amqps://")
	}
	if exchange, err := amqpfields.ParseExchange(r.Exchange, new(decode.DefaultColumns())); err != nil {
		d.errorf(rabbitPath+".exchange", "%v", err)
	} else if name := exchange.Pattern("x"); name != "" {
		d.must(illegalShortText(name) == "" && !strings.Contains(r.Exchange, "*") && !strings.Contains(name, "}"), rabbitPath+".exchange",
			"be a name of at most %d bytes without * and control characters, which may have {topic} and {column}", MaxShortString)
	}
	d.must(time.Second <= r.ConfirmTimeout && r.ConfirmTimeout <= 10*time.Minute, rabbitPath+".confirm_timeout", "be from 1s to 10m")
	d.rabbitHeader("kafka.position_header", c.Kafka.PositionHeader)
}

func isRemote(node RabbitLogin) bool {
	host, _, _ := net.SplitHostPort(node.Addr)
	return !isLoopback(host)
}

// fields checks the options of a source that fill parts of an AMQP message. Other destinations refuse them.
func (d rabbitRules) fields(path string, c *Config, r *Routing, table bool) {
	if !c.Sink.RabbitMQ.IsSet() {
		d.must(len(r.Properties) == 0, path+".properties", "be left out with %s: only RabbitMQ has properties; use headers", c.Sink.Name())
		d.must(!r.TypedHeaders, path+".typed_headers", "be left out with %s: only RabbitMQ's headers have types", c.Sink.Name())
		return
	}
	known := amqpfields.Properties()
	for _, name := range slices.Sorted(maps.Keys(r.Properties)) {
		at := path + ".properties." + name
		if !slices.Contains(known, name) {
			d.errorf(at, "is no property that a column can set: there are %s", strings.Join(known, ", "))
		}
		d.mustName(isIdentifier(r.Properties[name]), r.Properties[name], at, columnName)
	}
	if r.TypedHeaders && r.Columns[decode.Role("headers")] == "" {
		d.errorf(path+".typed_headers", "needs columns.headers")
	}
	exchange := c.Sink.RabbitMQ.Exchange
	d.must(table || !strings.Contains(exchange, "{table."), rabbitPath+".exchange", "have no {table.…} with logical messages")
	d.must(r.Columns[decode.RoleAggregateType] != "" || !strings.Contains(exchange, "{aggregatetype}"), rabbitPath+".exchange",
		"not have {aggregatetype} if %s.columns.aggregatetype is empty", path)
}

func (d rabbitRules) rabbitHeader(path, name string) {
	if IsRabbitHeader(name) || len(name) > MaxShortString {
		d.errorf(path, "must have another name with %s: this one has a meaning of its own there, or more than %d bytes", rabbitPath, MaxShortString)
	}
}

// routing refuses the options of a source that RabbitMQ cannot honour, and gives the source the policy of on_unroutable.
func (d rabbitRules) routing(path string, c *Config, r *Routing) {
	if r.Columns[decode.Role("partition")] != "" {
		d.errorf(path+".columns.partition", "must be left out with %s: RabbitMQ has no partitions; put the column into the topic, or into a header", rabbitPath)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
		d.rabbitHeader(path+".headers."+name, name)
	}
	d.must(len(r.ContentType) <= MaxShortString, path+".content_type", "have at most %d bytes with %s", MaxShortString, rabbitPath)
	if c.Sink.RabbitMQ.OnUnroutable == DeadLetter && r.OnPoisonKind[string(route.Unroutable)] == "" {
		kinds := map[string]string{string(route.Unroutable): DeadLetter}
		maps.Copy(kinds, r.OnPoisonKind)
		r.OnPoisonKind = kinds
	}
}
