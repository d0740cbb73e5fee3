package config

import (
	"strings"
	"testing"
)

func TestLoginByIAM(t *testing.T) {
	hermetic(t)
	const (
		dsn   = "dsn: 'postgres://walferry@db.example/shop?sslmode=require'"
		iam   = dsn + ", aws_iam: true"
		kafka = "kafka: {brokers: 'kafka.example:9098'}"
		msk   = "kafka: {brokers: 'kafka.example:9098', tls: {enabled: true}, sasl: {mechanism: "
		file  = "sink: {file: events.ndjson}\nstate: {store: postgres, "
	)
	for _, test := range []struct{ database, rest, want string }{
		{iam + ", aws_region: us-gov-west-1", msk + "AWS_MSK_IAM, aws_region: eu-west-1}}", ""},
		{dsn, file + iam + "}", ""},
		{dsn, file + "aws_iam: true}", "state.aws_iam needs state.dsn"},
		{dsn + ", aws_region: eu-west-1", kafka, "aws_region needs aws_iam"},
		{iam + ", aws_region: Ireland", kafka, "must be an AWS region"},
		{iam + ", password_file: f", kafka, "must not be set together with password"},
		{"dsn: 'postgres://db.example/shop', aws_iam: true", kafka, "aws_iam needs TLS"},
		{"dsn: 'postgres://a.example,b.example/shop?sslmode=require', aws_iam: true", kafka, "needs a DSN with one host"},
		{dsn, msk + "AWS_MSK_IAM, username: u}}", "leave out username"},
		{dsn, msk + "AWS_MSK_IAM, aws_region: eu-west-1a}}", "must be an AWS region"},
		{dsn, msk + "PLAIN, username: u, password: p, aws_region: eu-west-1}}", "needs the mechanism AWS_MSK_IAM"},
		{dsn, "kafka: {brokers: 'kafka.example:9098', sasl: {mechanism: AWS_MSK_IAM}}", "only over TLS"},
	} {
		text := "databases: [{name: shop, slot: s, publication: p, outbox: [{table: outbox}], " + test.database + "}]\n" + test.rest
		if _, err := Parse("w.yaml", []byte(text), noEnv); (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s\ngot %v, want %q", text, err, test.want)
		}
	}
}
