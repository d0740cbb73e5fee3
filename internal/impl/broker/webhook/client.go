package webhook

import (
	"bytes"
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
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/oauth"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/retryafter"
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

	tokens   *oauth.Source // nil without OAuth
	fetching chan struct{} // a lock, so that parallel requests share one new token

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
	c := &client{Webhook: w, url: u, name: fmt.Sprintf("%s (%s://%s)", w.Key(), u.Scheme, u.Host), fetching: make(chan struct{}, 1)}
	if w.UsesOAuth() {
		c.tokens = &oauth.Source{OAuth: w.OAuth, Key: w.Key() + ".oauth"}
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
			MaxResponseHeaderBytes: maxAnswer, DisableCompression: true,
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

// post signs and sends a request. After an answer that may be due to the login, the next request has a fresh one.
func (c *client) post(ctx context.Context, r request) answer {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	login, transport, err := c.current()
	if err == nil {
		err = c.authorize(ctx, r.header)
	}
	if err != nil {
		return answer{meaning: blocked, general: true, what: "has no login: " + err.Error()}
	}
	r.header.Set("User-Agent", "walferry")
	maps.Copy(r.header, login.Header)
	r.sign(login.Keys, time.Now())
	a := c.exchange(ctx, transport, r)
	if a.status == http.StatusUnauthorized && c.tokens != nil {
		c.tokens.Forget()
	}
	if a.meaning == blocked {
		c.mu.Lock()
		c.loaded = time.Time{}
		c.mu.Unlock()
	}
	return a
}

// authorize adds the bearer token, if the endpoint has one. Its errors may be shown.
func (c *client) authorize(ctx context.Context, header http.Header) error {
	if c.tokens == nil {
		return nil
	}
	select {
	case c.fetching <- struct{}{}:
		defer func() { <-c.fetching }()
	case <-ctx.Done(): // Token will not wait either
	}
	token, err := c.tokens.Token(ctx)
	if e, ok := errors.AsType[*url.Error](err); ok {
		what, _ := describe(e.Err)
		if retryafter.Of(err) > 0 {
			what = "it asks to wait"
		}
		return fmt.Errorf("%s.token_url %w: %s", c.tokens.Key, oauth.ErrNoToken, what)
	}
	header.Set("Authorization", "Bearer "+token)
	return err
}

func (c *client) exchange(ctx context.Context, transport *http.Transport, r request) answer {
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	out, err := http.NewRequestWithContext(ctx, http.MethodPost, c.URL.Reveal(), bytes.NewReader(r.body))
	if err != nil {
		return noAnswer(err, false)
	}
	out.Header = r.header
	in, err := transport.RoundTrip(out)
	if err != nil {
		return noAnswer(err, connected.Load())
	}
	defer in.Body.Close()
	var body []byte
	if in.ContentLength != 0 {
		defer time.AfterFunc(time.Second, abort).Stop()
		body, _ = io.ReadAll(io.LimitReader(in.Body, maxAnswer)) // the status counts even if the body never ends
	}
	return answerOf(in.StatusCode, in.Header, body)
}

// explain returns an answer as a sentence for the operator.
func (c *client) explain(a answer) string {
	return strings.TrimSuffix(c.name+" "+a.what+": "+a.cure, ": ")
}

// close must not run beside a request.
func (c *client) close() { c.transport.CloseIdleConnections() }
