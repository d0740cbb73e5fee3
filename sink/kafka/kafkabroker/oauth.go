package kafkabroker

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/sasl"
	sasloauth "github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/oauth"
	"github.com/walferry/walferry/internal/lib/match"
)

// bearer is the SASL mechanism OAUTHBEARER. The Kafka client calls it for each connection, and again before a broker lets one expire.
type bearer struct{ *oauth.Source }

func newBearer(o config.OAuth) *bearer {
	return &bearer{&oauth.Source{OAuth: o, Key: "kafka.sasl.oauth"}}
}

func (*bearer) Name() string { return config.OAuthBearer }

func (b *bearer) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	token, err := b.Token(ctx)
	if match.Of[*oauth.RejectedError](err) {
		err = fmt.Errorf("%w: %w", err, kerr.SaslAuthenticationFailed)
	}
	if err != nil {
		return nil, nil, err
	}
	_, first, err := sasloauth.Auth{Token: token, Extensions: b.Extensions}.AsMechanism().Authenticate(ctx, host)
	return b, first, err
}

// Challenge handles the broker's answer, which is empty if it accepts the token (RFC 7628, section 3.2). Unlike franz-go's own session, it
// forgets a rejected token, so that the next connection gets a new one.
func (b *bearer) Challenge(answer []byte) (done bool, reply []byte, err error) {
	if len(answer) == 0 {
		return true, nil, nil
	}
	b.Forget()
	return false, nil, fmt.Errorf("the broker rejects the token with %.200s: %w", answer, kerr.SaslAuthenticationFailed)
}
