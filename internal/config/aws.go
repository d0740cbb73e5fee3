package config

import (
	"context"
	"errors"
	"net"
	"reflect"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/config/awsiam"
)

// MSKIAM is the value of [SASL.Mechanism] that logs in to Amazon MSK with AWS credentials.
const MSKIAM = "AWS_MSK_IAM"

// RDSLogin says whether a role logs in to Amazon RDS or Aurora with AWS credentials, instead of a password.
type RDSLogin struct {
	AWSIAM bool `yaml:"aws_iam"`
	// AWSRegion is the region of the server. Default "": that in its host name, or else that of AWS's configuration.
	AWSRegion string `yaml:"aws_region"`
}

const awsRegion = "be an AWS region such as eu-west-1"

// logInByIAM makes each connection of config sign a token of its own, if aws_iam is set. A token lasts 15 minutes, and a command may keep
// config for longer. The token is written into the settings of the connection, so goroutines must connect with copies of config.
func (db *Database) logInByIAM(config *pgx.ConnConfig) error {
	switch {
	case db.AWSRegion != "" && !db.AWSIAM:
		return &keyError{"aws_region", errors.New("needs aws_iam: true")}
	case db.AWSRegion != "" && !awsiam.IsRegion(db.AWSRegion):
		return &keyError{"aws_region", errors.New("must " + awsRegion)}
	case !db.AWSIAM:
		return nil
	case db.Password != "" || db.PasswordFile != "":
		return &keyError{"aws_iam", errors.New("must not be set together with password or password_file")}
	case len(hosts(config)) > 1:
		return &keyError{"aws_iam", errors.New("needs a DSN with one host, because a token is for one: name the endpoint of the cluster or instance")}
	case plaintextPossible(config):
		return &keyError{"aws_iam", errors.New("needs TLS, because the token travels as a password in clear text: add sslmode=verify-full to the DSN")}
	}
	login := &awsiam.Login{Region: db.AWSRegion}
	config.Password = ""
	config.AfterNetConnect = func(ctx context.Context, c *pgconn.Config, conn net.Conn) (_ net.Conn, err error) {
		if c.Password, err = login.RDS(ctx, c.Host, c.Port, c.User); err != nil {
			return conn, &SecretsError{err} // pgconn closes conn
		}
		return conn, nil
	}
	return nil
}

func (d kafkaRules) mskIAM(k *Kafka, loopback bool) {
	s := &k.SASL
	if s.Mechanism != MSKIAM {
		if s.AWSRegion != "" {
			d.errorf("kafka.sasl.aws_region", "needs the mechanism "+MSKIAM)
		}
		return
	}
	if !reflect.DeepEqual(*s, SASL{Mechanism: MSKIAM, AWSRegion: s.AWSRegion}) {
		d.errorf("kafka.sasl.mechanism", "is "+MSKIAM+", which takes AWS's credentials: leave out username, password and oauth")
	}
	d.must(s.AWSRegion == "" || awsiam.IsRegion(s.AWSRegion), "kafka.sasl.aws_region", awsRegion)
	if !k.TLS.Enabled && !loopback {
		d.errorf("kafka.tls.enabled", "must be true with "+MSKIAM+": MSK takes such logins only over TLS")
	}
}
