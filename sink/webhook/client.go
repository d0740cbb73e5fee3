package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/oauth"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/retryafter"
	"github.com/walferry/walferry/sink/sender"
)

const (
	reloadEvery = 5 * time.Second
	// maxAnswer is how much of an answer's headers, and of its body, is read. A longer body costs the connection.
	maxAnswer = 64 << 10
)

// client posts to one endpoint. It is safe for concurrent use.
type client struct {
	config.Webhook
	url  *url.URL
	name string // for people; a path or a query may be secret

	tokens *oauth.Shared // nil without OAuth

	mu        sync.Mutex
	login     config.WebhookLogin
	loaded    time.Time
	transport *http.Transport
}

func newClient(w config.Webhook) (*client, error) {
	u, err := url.Parse(w.URL.Reveal())
	if err != nil {
		return nil, hint.Errorf(checkURL, "%s has no valid URL", w.Key())
	}
	c := &client{Webhook: w, url: u, name: fmt.Sprintf("%s (%s://%s)", w.Key(), u.Scheme, u.Host)}
	if w.UsesOAuth() {
		c.tokens = oauth.Share(w.OAuth, w.Key()+".oauth")
	}
	if _, _, err := c.current(); err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	return c, nil
}

// current returns what the files have held recently, and a transport with those certificates.
func (c *client) current() (config.WebhookLogin, *http.Transport, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.loaded) < reloadEvery {
		return c.login, c.transport, nil
	}
	login, err := c.Load()
	if err != nil {
		return login, nil, err
	}
	if c.transport == nil || !sameCertificates(login.TLS, c.login.TLS) {
		c.transport = &http.Transport{ // the connections of the former one end after IdleConnTimeout
			Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: c.Timeout}).DialContext,
			TLSClientConfig: login.TLS.Clone(), TLSHandshakeTimeout: c.Timeout,
			ForceAttemptHTTP2: true, HTTP2: &http.HTTP2Config{SendPingTimeout: 15 * time.Second}, // else a dead connection gets every request
			MaxConnsPerHost: c.Concurrency, MaxIdleConnsPerHost: c.Concurrency, IdleConnTimeout: 30 * time.Second,
			MaxResponseHeaderBytes: maxAnswer, DisableCompression: true, OnProxyConnectResponse: checkTunnel,
		}
	}
	c.login, c.loaded = login, time.Now()
	return c.login, c.transport, nil
}

func sameCertificates(a, b *tls.Config) bool {
	return a.RootCAs.Equal(b.RootCAs) && slices.EqualFunc(a.Certificates, b.Certificates, func(a, b tls.Certificate) bool {
		return slices.EqualFunc(a.Certificate, b.Certificate, bytes.Equal)
	})
}

// checkTunnel keeps the status of a proxy's refusal, of which the transport's own error has only the proxy's text.
func checkTunnel(_ context.Context, _ *url.URL, _ *http.Request, answer *http.Response) error {
	if answer.StatusCode != http.StatusOK {
		return proxyRefusal(answer.StatusCode)
	}
	return nil
}

// proxy returns the proxy before the endpoint, or nil.
func (c *client) proxy() *url.URL {
	proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: c.url}) // after an error, each request fails with it
	return proxy
}

// post signs and sends a request. After an answer that may be due to the login, a later request has a fresh one.
func (c *client) post(ctx context.Context, r request) sender.Outcome {
	login, transport, err := c.current()
	var token string
	if err == nil {
		token, err = c.token(ctx)
	}
	if err != nil {
		return sender.Outcome{Meaning: sender.Blocked, General: true, What: "has no login: " + err.Error()}
	}
	r.header.Set("User-Agent", "walferry")
	maps.Copy(r.header, login.Header)
	if token != "" {
		r.header.Set("Authorization", "Bearer "+token)
	}
	r.sign(login.Keys, time.Now())
	o := c.exchange(ctx, transport, r)
	rejectsLogin := o.Status == "401" || o.Status == "403"
	if token != "" && rejectsLogin {
		c.tokens.Rejected(ctx, token)
	}
	if o.Meaning == sender.Blocked {
		c.mu.Lock()
		c.loaded = time.Time{}
		c.mu.Unlock()
	}
	return o
}

// token returns the bearer token, or "" if the endpoint needs none. Its errors may be shown.
func (c *client) token(ctx context.Context) (string, error) {
	if c.tokens == nil {
		return "", nil
	}
	token, err := c.tokens.Token(ctx)
	if e, ok := errors.AsType[*url.Error](err); ok {
		what, _ := describe(e.Err)
		if retryafter.Of(err) > 0 {
			what = "it asks to wait"
		}
		return "", fmt.Errorf("%s.oauth.token_url %w: %s", c.Key(), oauth.ErrNoToken, what)
	}
	return token, err
}

func (c *client) exchange(ctx context.Context, transport *http.Transport, r request) sender.Outcome {
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	out, err := http.NewRequestWithContext(ctx, http.MethodPost, c.URL.Reveal(), bytes.NewReader(r.body))
	if err != nil {
		return noAnswer(err, false, nil)
	}
	out.Header = r.header
	in, err := transport.RoundTrip(out)
	if err != nil {
		return noAnswer(err, connected.Load(), c.proxy())
	}
	defer in.Body.Close()
	if in.StatusCode == http.StatusProxyAuthRequired && c.proxy() != nil { // without TLS, there is no tunnel
		return noAnswer(proxyRefusal(in.StatusCode), false, c.proxy())
	}
	var body []byte
	if in.ContentLength != 0 {
		defer time.AfterFunc(time.Second, abort).Stop()
		body, _ = io.ReadAll(io.LimitReader(in.Body, maxAnswer)) // the status counts even if the body never ends
	}
	return outcomeOf(in.StatusCode, in.Header, body)
}

// close must not run beside a request.
func (c *client) close() { c.transport.CloseIdleConnections() }

func (c *client) check(ctx context.Context, found *finding.List) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if _, err := c.token(ctx); err != nil {
		found.Add(finding.Failure, "login", err.Error(), whyEndpoint, "correct "+c.Key()+".oauth")
	}
	if c.proxy() != nil {
		found.Add(finding.Note, "connection", "unknown: "+c.name+" is behind a proxy", "only `walferry doctor --send-test-event` can check it")
		return
	}
	dial, port := (&net.Dialer{}).DialContext, "80"
	if c.url.Scheme == "https" {
		dial, port = (&tls.Dialer{Config: c.login.TLS}).DialContext, "443"
	}
	conn, err := dial(ctx, "tcp", net.JoinHostPort(c.url.Hostname(), cmp.Or(c.url.Port(), port)))
	if err != nil {
		a := noAnswer(err, false, nil)
		found.Add(finding.Failure, "connection", c.name+" "+a.What, whyEndpoint, cmp.Or(a.Cure, "start the receiver, or "+checkURL))
		return
	}
	_ = conn.Close() // nothing was sent
	found.OK("connection", "%s takes connections; only --send-test-event checks its path and secret", c.name)
}

func (c *client) probe(ctx context.Context, e broker.TestEvent, found *finding.List) {
	m := &message{Message: e.Message}
	l := newLayout("", broker.Config{Sources: []*config.Routing{e.Routing}})
	if _, err := l.prepare(m, e.Event); err != nil {
		found.Fail("test event", "it is not sent", err)
		return
	}
	m.Data.Own.id = string(e.Event.ID)
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	r := l.request([]*message{m}, c.Batch > 1)
	o := c.post(ctx, r)
	what := c.name + " " + o.What
	switch o.Meaning {
	case sender.Accepted:
		found.OK("test event", "%s", what)
	case sender.Refused:
		found.Add(finding.Warning, "test event", what, "an event with this answer halts its database, or becomes a dead letter",
			"let the receiver take "+r.header.Get(headerType)+", answer 2xx to the type "+m.Topic+", and 401 to a wrong signature")
	default:
		found.Add(finding.Failure, "test event", what, whyEndpoint, cmp.Or(o.Cure, "see the log of the receiver"))
	}
}
