// Package oauth gets bearer tokens: from a file, or by the client-credentials flow.
package oauth

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/retryafter"
)

// ErrNoToken means that the token endpoint did not answer, or reported a failure of its own. A later attempt may succeed.
var ErrNoToken = errors.New("gives no token")

// RejectedError reports that the token endpoint does not accept the client.
type RejectedError struct {
	Key    string // as in Source
	Status int
	Code   string // from the answer
}

func (e *RejectedError) Error() string {
	text := fmt.Sprintf("%s.token_url answers with HTTP status %d", e.Key, e.Status)
	if slices.Contains(standardCodes, e.Code) { // any other text may repeat the client secret
		text += fmt.Sprintf(" and error %q", e.Code)
	}
	return text
}

// standardCodes are the error codes of RFC 6749, section 5.2.
var standardCodes = []string{"invalid_request", "invalid_client", "invalid_grant", "unauthorized_client", "unsupported_grant_type", "invalid_scope"}

// Source keeps the token of one client. It is safe for concurrent use.
type Source struct {
	config.OAuth
	Key string // the YAML path of OAuth

	issued atomic.Pointer[issued] // the latest token of the endpoint, unless it was rejected
	busy   atomic.Pointer[busy]   // the latest answer with Retry-After
}

// busy is a failure that stands for all requests until the time that the endpoint has asked for.
type busy struct {
	err   error
	until time.Time
}

type issued struct {
	token         string
	renew, expiry time.Time // renew is half of the token's lifetime; both are in the past if that is unknown
}

// Forget drops the present token, because a server has rejected it.
func (s *Source) Forget() { s.issued.Store(nil) }

// Token returns a token, and asks for a new one after half of its lifetime.
func (s *Source) Token(ctx context.Context) (string, error) {
	if s.TokenFile != "" {
		token, err := config.ReadOAuthToken(s.Key, &s.OAuth)
		if err != nil {
			return "", &config.SecretsError{Err: err}
		}
		return token, nil
	}
	old := s.issued.Load()
	if old != nil && time.Now().Before(old.renew) {
		return old.token, nil
	}
	t, err := s.requestUnlessBusy(ctx)
	switch {
	case err == nil:
		lifetime := time.Until(expiry(t))
		s.issued.Store(&issued{t.AccessToken, time.Now().Add(lifetime / 2), time.Now().Add(lifetime)})
		return t.AccessToken, nil
	case old != nil && time.Now().Before(old.expiry):
		return old.token, nil
	}
	return "", err
}

func (s *Source) requestUnlessBusy(ctx context.Context) (*oauth2.Token, error) {
	if last := s.busy.Load(); last != nil && time.Now().Before(last.until) {
		return nil, last.err
	}
	t, err := s.request(ctx)
	if wait := retryafter.Of(err); wait > 0 {
		s.busy.Store(&busy{err, time.Now().Add(wait)})
	}
	return t, err
}

// request asks the endpoint for a token. Its errors leave out the text of the answer, which may repeat the client secret.
func (s *Source) request(ctx context.Context) (*oauth2.Token, error) {
	client, secret, err := config.LoadOAuth(s.Key, &s.OAuth)
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	client.Transport = wholeSeconds{client.Transport}
	flow := clientcredentials.Config{TokenURL: s.TokenURL, ClientID: s.ClientID, ClientSecret: secret, EndpointParams: url.Values{}}
	for name, value := range s.Parameters {
		flow.EndpointParams.Set(name, value)
	}
	// RFC 6749 requires this style of every endpoint. By default the library would try another after any error, and report only the second error.
	flow.AuthStyle = oauth2.AuthStyleInHeader
	token, err := flow.Token(context.WithValue(ctx, oauth2.HTTPClient, client))
	if err == nil {
		return token, nil
	}
	e, answered := errors.AsType[*oauth2.RetrieveError](err)
	if !answered {
		return nil, fmt.Errorf("%s.token_url %w: %w", s.Key, ErrNoToken, err)
	}
	status := e.Response.StatusCode
	if status >= http.StatusInternalServerError || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout {
		return nil, fmt.Errorf("%s.token_url %w: HTTP status %d", s.Key, ErrNoToken, status)
	}
	return nil, &RejectedError{s.Key, status, e.ErrorCode}
}
