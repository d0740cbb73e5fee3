package config

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/lib/retryafter"
)

// httpTimeout limits a request to the schema registry or to a token endpoint.
const httpTimeout = 5 * time.Second

// httpClient returns a client with the certificates of t, whose keys are at that YAML path. It keeps no connections, so nobody has to close it.
func httpClient(path string, t TLS) (*http.Client, error) {
	config, err := t.load(path)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, DisableKeepAlives: true}
	return &http.Client{Timeout: httpTimeout, Transport: retryafter.Transport{Next: transport}}, nil
}

// url checks the address of an HTTP server. secrets and certificates say whether any are configured for it.
func (d *document) url(path, text string, secrets, certificates bool) {
	switch u, err := url.Parse(text); {
	case err != nil, u.Scheme != "http" && u.Scheme != "https", u.Host == "", u.User != nil:
		d.errorf(path, "must be a URL that begins with https:// or http://, without user and password")
	case u.Scheme == "https":
	case certificates:
		d.errorf(path, "must begin with https:// for certificates to have an effect")
	case secrets && !isLoopback(u.Hostname()):
		d.warnf(path, "has no TLS: the credentials travel in clear text; use https://")
	}
}

// readToken is readSecret for a bearer token.
func readToken(key, path string) (string, error) {
	token, err := readSecret(key, path)
	if token = strings.TrimSpace(token); err == nil && (!isPrintable(token) || strings.ContainsAny(token, ` "`)) {
		return "", &keyError{key, errors.New("names a file that does not hold just one token")}
	}
	return token, err
}

// isPrintable reports whether text consists of one or more printable ASCII characters.
func isPrintable(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(c rune) bool { return c < ' ' || c > '~' })
}
