// Package awsiam logs in to Amazon RDS, MSK, SQS and SNS. AWS's libraries find the credentials and sign the tokens.
package awsiam

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-msk-iam-sasl-signer-go/signer"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/feature/rds/auth"
	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
)

const (
	// lookupTimeout limits the search for credentials, which may ask several servers.
	lookupTimeout = 10 * time.Second
	// renewBefore is how long before their end temporary credentials are replaced. A token is worthless once its credentials have expired.
	renewBefore = 5 * time.Minute
	// sessionName names an assumed role's session, unless the user does. By default each session gets another name, which makes it another
	// principal, and Kafka does not let a connection change its principal.
	sessionName = "walferry"
)

// Login signs a new token for each connection. It is safe for concurrent use.
type Login struct {
	Region string // if empty, the host name or AWS's configuration has it

	temporary atomic.Pointer[identity] // the latest credentials that expire; others are read again each time, because they may be rotated
}

type identity struct {
	region      string
	credentials aws.Credentials
	settings    aws.Config
}

// RDS returns the password of a Postgres role.
func (l *Login) RDS(ctx context.Context, host string, port uint16, role string) (string, error) {
	id, err := l.identify(ctx, host)
	if err != nil {
		return "", err
	}
	endpoint := net.JoinHostPort(host, strconv.Itoa(int(port)))
	token, err := auth.BuildAuthToken(ctx, endpoint, id.region, role, credentials.StaticCredentialsProvider{Value: id.credentials})
	if err != nil {
		return "", fmt.Errorf("sign a token for RDS: %w", err)
	}
	return token, nil
}

// MSK returns a token for the SASL mechanism OAUTHBEARER. broker is host:port.
func (l *Login) MSK(ctx context.Context, broker string) (string, error) {
	host, _, _ := net.SplitHostPort(broker)
	id, err := l.identify(ctx, host)
	if err != nil {
		return "", err
	}
	token, _, err := signer.GenerateAuthTokenFromCredentialsProvider(ctx, id.region, credentials.StaticCredentialsProvider{Value: id.credentials})
	if err != nil {
		return "", fmt.Errorf("sign a token for MSK: %w", err)
	}
	return token, nil
}

// Config returns AWS's configuration for a client of the service at host. Its credentials are fixed, so ask again every minute.
func (l *Login) Config(ctx context.Context, host string) (aws.Config, error) {
	id, err := l.identify(ctx, host)
	if err != nil {
		return aws.Config{}, err
	}
	cfg := id.settings.Copy()
	cfg.Credentials = credentials.StaticCredentialsProvider{Value: id.credentials}
	return cfg, nil
}

// Forget drops temporary credentials that AWS has rejected before their end.
func (l *Login) Forget() { l.temporary.Store(nil) }

// identify returns region and credentials. If temporary ones cannot be renewed, it returns the old ones until they expire.
func (l *Login) identify(ctx context.Context, host string) (*identity, error) {
	old := l.temporary.Load()
	if old != nil && time.Until(old.credentials.Expires) > renewBefore {
		return old, nil
	}
	id, err := lookUp(ctx, cmp.Or(l.Region, regionOf(host)))
	switch {
	case err != nil && old != nil && !old.credentials.Expired():
		return old, nil
	case err == nil && id.credentials.CanExpire:
		l.temporary.Store(id)
	}
	return id, err
}

// lookUp asks AWS's chain of credentials.
func lookUp(ctx context.Context, region string) (*identity, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	cfg, err := config.LoadDefaultConfig(ctx, config.WithRegion(region),
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) { o.RoleSessionName = cmp.Or(o.RoleSessionName, sessionName) }),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) { o.RoleSessionName = cmp.Or(o.RoleSessionName, sessionName) }))
	if err != nil {
		return nil, hint.Errorf("check AWS_PROFILE, the other AWS_* variables, and the files in ~/.aws", "AWS's configuration cannot be used: %v", err)
	}
	if cfg.Region == "" {
		return nil, hint.Errorf("set aws_region in the configuration, or the variable AWS_REGION", "the AWS region is not known")
	}
	found, err := cfg.Credentials.Retrieve(ctx)
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok { // its text may repeat what the program has printed
		return nil, hint.Errorf("run that program by hand, as walferry's user", "no AWS credentials: the profile's credential_process fails, or prints something else")
	}
	if err != nil {
		return nil, hint.Errorf("give the pod, task or instance an IAM role, or set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
			"no AWS credentials: %v", err)
	}
	return &identity{cfg.Region, found, cfg}, nil
}

var (
	regionName = regexp.MustCompile(`^[a-z]{2,4}(-[a-z]+)+-[0-9]+$`)
	hostOfAWS  = regexp.MustCompile(`\.(aws|(amazonaws|amazonwebservices)\.(com|com\.cn|eu))\.?$`)
)

// IsRegion reports whether name has the form of an AWS region.
func IsRegion(name string) bool { return regionName.MatchString(name) }

// regionOf returns the region in a host name of RDS, MSK or SQS, or "". It wins over AWS_REGION, which says where walferry runs.
func regionOf(host string) string {
	host = strings.ToLower(host)
	if !hostOfAWS.MatchString(host) {
		return ""
	}
	for _, label := range slices.Backward(strings.Split(host, ".")) { // the first ones may be the user's, such as shop-db-1
		if IsRegion(label) {
			return label
		}
	}
	return ""
}

// Rejected reports whether Postgres has refused a login with a token of RDS.
func Rejected(err error) bool {
	attempt, connecting := errors.AsType[*pgconn.ConnectError](err)
	refused := match.SQLClass(pgerrcode.InvalidAuthorizationSpecification)(err)
	return connecting && refused && attempt.Config != nil && strings.Contains(attempt.Config.Password, "X-Amz-Signature=")
}
