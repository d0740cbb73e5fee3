package config

import (
	"cmp"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// Webhooks are HTTP endpoints. An event goes to the first one that takes its topic. [Sink] has a pointer to them, so that it stays comparable.
type Webhooks []Webhook

// Webhook is an HTTP endpoint that events are posted to.
type Webhook struct {
	// URL begins with https:// or http://. Its path and query are never shown.
	URL Secret `yaml:"url,required"`
	// Topics are patterns with *. Default: all topics.
	Topics []string `yaml:"topics"`
	// Secret signs the requests: whsec_ and 24 to 64 bytes in base64. During a rotation it has several, separated by white space.
	// Exactly one of Secret and SecretFile is set.
	Secret     Secret `yaml:"secret"`
	SecretFile string `yaml:"secret_file"`
	// Concurrency is the most parallel requests of each database: 1 to 1024. walferry sends fewer to a slow receiver. Default 32.
	Concurrency int `yaml:"concurrency" default:"32"`
	// Batch limits the events of a request: 1 to 1000. Above 1, each body is a JSON array. Default 1.
	Batch int `yaml:"batch" default:"1"`
	// Timeout limits a request: 1s to 2m. Default 30s.
	Timeout time.Duration `yaml:"timeout" default:"30s"`
	// GiveUpAfter is how long an event may fail while others pass, if it can become a dead letter. 0s: no limit. Default 2m.
	GiveUpAfter time.Duration `yaml:"give_up_after" default:"2m"`
	// Headers and HeaderFiles are as in [SchemaRegistry].
	Headers     *Secrets `yaml:"headers"`
	HeaderFiles *Secrets `yaml:"header_files"`
	// OAuth gives a bearer token. It has no Extensions.
	OAuth OAuth `yaml:"oauth"`
	// CAFile, CertFile and KeyFile are as in [TLS].
	CAFile   string `yaml:"ca_file"`
	CertFile string `yaml:"cert_file"`
	KeyFile  string `yaml:"key_file"`

	path string
}

// WebhookLogin is what the files of a Webhook hold at one time.
type WebhookLogin struct {
	Keys   [][]byte // each signs every request
	Header http.Header
	TLS    *tls.Config
}

const webhookPath = "sink.webhook"

// Key returns the YAML path of w, from the top of the file or from its entry of databases.
func (w *Webhook) Key() string { return cmp.Or(w.path, webhookPath) }

func (w *Webhook) setKey(path string) { w.path = path }

func (w *Webhook) patterns() []string { return w.Topics }

// UsesOAuth reports whether requests have a bearer token.
func (w *Webhook) UsesOAuth() bool { return !reflect.ValueOf(w.OAuth).IsZero() }

// Load reads the files on every call.
func (w *Webhook) Load() (login WebhookLogin, err error) {
	if login.Keys, err = w.keys(); err != nil {
		return login, err
	}
	if login.Header, err = readHeaders(w.Key(), w.Headers, w.HeaderFiles, w.headerProblem); err != nil {
		return login, err
	}
	login.TLS, err = (&TLS{CAFile: w.CAFile, CertFile: w.CertFile, KeyFile: w.KeyFile}).load(w.Key())
	return login, err
}

func (w *Webhook) keys() (keys [][]byte, err error) {
	key, text := w.Key()+".secret", w.Secret.Reveal()
	if w.SecretFile != "" {
		key += "_file"
		if text, err = readSecret(key, w.SecretFile); err != nil {
			return nil, err
		}
	}
	secrets := strings.Fields(text)
	for _, secret := range secrets {
		decoded, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(strings.TrimPrefix(secret, "whsec_"), "="))
		if err == nil && 24 <= len(decoded) && len(decoded) <= 64 {
			keys = append(keys, decoded)
		}
	}
	if len(keys) < max(1, len(secrets)) {
		return nil, &keyError{key, errors.New("must give whsec_ and 24 to 64 bytes in base64, as from `echo whsec_$(openssl rand -base64 32)`")}
	}
	return keys, nil
}

func (w *Webhook) headerProblem(name string) string {
	switch {
	case name == "Authorization" && w.UsesOAuth():
		return "must not be set together with oauth"
	case isWebhookHeader(name), name == "Id", strings.HasPrefix(name, "Walferry-"):
		return "must be left out: walferry sets it"
	}
	return ""
}

// isWebhookHeader reports whether a header belongs to HTTP itself, to the signature, or to the layout of requests.
func isWebhookHeader(name string) bool {
	return route.Allows([]string{
		"content-*", "webhook-*", "ce-*", "proxy-*", "host", "connection", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade", "expect",
		"walferry-topic", "walferry-key", "walferry-time", "walferry-headers", "walferry-tombstone", "walferry-encoding", "walferry-batch",
	}, strings.ToLower(name))
}

// webhookRules checks the options of webhooks.
type webhookRules struct{ *document }

// check checks sink.webhook. An endpoint cannot keep the state, so Postgres does.
func (d webhookRules) check(c *Config) {
	if c.Sink.Webhook == nil {
		return
	}
	c.State.Store = cmp.Or(c.State.Store, StorePostgres)
	all := *c.Sink.Webhook
	for i := range all {
		d.endpoint(&all[i])
		checkTopics(d.document, &all[i], all[:i])
	}
	if c.Kafka.PositionHeader != "" {
		d.eventHeader("kafka.position_header", c.Kafka.PositionHeader)
	}
}

func (d webhookRules) endpoint(w *Webhook) {
	path := w.Key()
	w.URL = Secret(strings.TrimSpace(w.URL.Reveal()))
	if strings.ContainsAny(w.URL.Reveal(), "{} ") {
		d.errorf(path+".url", "must have no spaces and no placeholders: to send topics to different URLs, list an endpoint for each")
	}
	if u, err := url.Parse(w.URL.Reveal()); err == nil && u.User != nil {
		d.errorf(path+".url", "must be a URL without user and password: send them with headers: {Authorization: Basic …}, with USER:PASSWORD in base64")
	} else {
		d.url(path+".url", w.URL.Reveal(), w.UsesOAuth() || w.Headers != nil || w.HeaderFiles != nil, w.CAFile+w.CertFile != "")
	}
	d.must(1 <= w.Concurrency && w.Concurrency <= 1024, path+".concurrency", "be from 1 to 1024")
	d.must(1 <= w.Batch && w.Batch <= 1000, path+".batch", "be from 1 to 1000")
	d.must(time.Second <= w.Timeout && w.Timeout <= 2*time.Minute, path+".timeout", "be from 1s to 2m")
	if w.OAuth.Extensions != nil {
		d.errorf(path+".oauth.extensions", "must be left out: they are a part of SASL")
	}
	if w.UsesOAuth() {
		d.tokenSource(path+".oauth", &w.OAuth)
	}
	if d.oneOf(path, "secret", w.Secret != "", "secret_file", w.SecretFile != "") {
		_, err := w.Load()
		d.unusable(err)
	}
}

// eventHeader checks the name of an HTTP header whose value comes from the event.
func (d webhookRules) eventHeader(path, name string) {
	if !isHeaderName(name) || isWebhookHeader(name) || strings.EqualFold(name, "authorization") || strings.EqualFold(name, "cookie") {
		d.errorf(path, "must have another name with %s: this one is not allowed in HTTP, or has a meaning of its own there", webhookPath)
	}
}

func (d webhookRules) routing(path string, _ *Config, r *Routing) {
	if r.Columns[decode.Role("partition")] != "" {
		d.errorf(path+".columns.partition", "must be left out with %s: an endpoint has no partitions; put the column into a header", webhookPath)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
		d.eventHeader(path+".headers."+name, name)
	}
	d.must(r.ContentType == "" || isPrintable(r.ContentType), path+".content_type", "be printable ASCII with %s", webhookPath)
}
