package kafka

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/retryafter"
)

// ErrNoToken means that the token endpoint did not answer, or reported a failure of its own. A later attempt may succeed.
var ErrNoToken = errors.New("kafka.sasl.oauth.token_url gives no token")

// bearer is the SASL mechanism OAUTHBEARER. The Kafka client calls it for each connection, and again before a broker lets one expire.
type bearer struct {
	config.OAuth
	issued atomic.Pointer[issued] // the latest token of the endpoint, unless a broker has rejected it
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

func (*bearer) Name() string { return config.OAuthBearer }

func (b *bearer) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	token, err := b.token(ctx)
	if err != nil {
		return nil, nil, err
	}
	_, first, err := oauth.Auth{Token: token, Extensions: b.Extensions}.AsMechanism().Authenticate(ctx, host)
	return b, first, err
}

// Challenge handles the broker's answer, which is empty if it accepts the token (RFC 7628, section 3.2). franz-go's own session would report
// a rejection as "unexpected data", without the broker's reason and without an error code.
func (b *bearer) Challenge(answer []byte) (done bool, reply []byte, err error) {
	if len(answer) == 0 {
		return true, nil, nil
	}
	b.issued.Store(nil)
	return false, nil, fmt.Errorf("the broker rejects the token with %.200s: %w", answer, kerr.SaslAuthenticationFailed)
}

func (b *bearer) token(ctx context.Context) (string, error) {
	if b.TokenFile != "" {
		token, err := b.ReadToken()
		if err != nil {
			return "", &config.SecretsError{Err: err}
		}
		return token, nil
	}
	old := b.issued.Load()
	if old != nil && time.Now().Before(old.renew) {
		return old.token, nil
	}
	t, err := b.requestUnlessBusy(ctx)
	switch {
	case err == nil:
		ends := expiry(t)
		b.issued.Store(&issued{t.AccessToken, time.Now().Add(time.Until(ends) / 2), ends})
		return t.AccessToken, nil
	case old != nil && time.Now().Before(old.expiry):
		return old.token, nil
	}
	return "", err
}

func (b *bearer) requestUnlessBusy(ctx context.Context) (*oauth2.Token, error) {
	if last := b.busy.Load(); last != nil && time.Now().Before(last.until) {
		return nil, last.err
	}
	t, err := b.request(ctx)
	if wait := retryafter.Of(err); wait > 0 {
		b.busy.Store(&busy{err, time.Now().Add(wait)})
	}
	return t, err
}

// request asks the endpoint for a token. Its errors leave out the text of the answer, which may repeat the client secret.
func (b *bearer) request(ctx context.Context) (*oauth2.Token, error) {
	client, secret, err := b.Load()
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	client.Transport = wholeSeconds{client.Transport}
	flow := clientcredentials.Config{TokenURL: b.TokenURL, ClientID: b.ClientID, ClientSecret: secret, EndpointParams: url.Values{}}
	for name, value := range b.Parameters {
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
		return nil, fmt.Errorf("%w: %w", ErrNoToken, err)
	}
	status := e.Response.StatusCode
	if status >= http.StatusInternalServerError || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout {
		return nil, fmt.Errorf("%w: HTTP status %d", ErrNoToken, status)
	}
	return nil, fmt.Errorf("kafka.sasl.oauth.token_url answers with HTTP status %d and error %.40q: %w", status, e.ErrorCode, kerr.SaslAuthenticationFailed)
}
