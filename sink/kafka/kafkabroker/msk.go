package kafkabroker

import (
	"context"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/awsiam"
)

// msk logs in to Amazon MSK by IAM. On the wire that is OAUTHBEARER, with a signed request as the token.
type msk struct{ login *awsiam.Login }

func (msk) Name() string { return config.OAuthBearer }

func (m msk) Authenticate(ctx context.Context, broker string) (sasl.Session, []byte, error) {
	token, err := m.login.MSK(ctx, broker)
	if err != nil {
		return nil, nil, &config.SecretsError{Err: err}
	}
	_, first, err := oauth.Auth{Token: token}.AsMechanism().Authenticate(ctx, broker)
	return new(bearer), first, err
}
