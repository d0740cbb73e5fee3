package kafka

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestTheCommentsOfANewFileReachASecuredKafka(t *testing.T) {
	t.Parallel()
	const password, listener = "first-day", "listener.name.login."
	s := site.New(t)
	ca := certs.NewAuthority("company")
	certificate := ca.Server()
	broker, err := servers.Kafka(t.Context(), servers.KafkaOptions{
		Listeners:  map[string]string{"LOGIN": "SASL_SSL"},
		FormatArgs: []string{"--add-scram", "SCRAM-SHA-512=[name=walferry,password=" + password + "]"},
		Properties: map[string]string{
			listener + "sasl.enabled.mechanisms":        "SCRAM-SHA-512",
			listener + "scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
			listener + "ssl.keystore.type":              "PEM",
			listener + "ssl.keystore.certificate.chain": certificate.Cert,
			listener + "ssl.keystore.key":               certificate.Key,
		},
	})
	s.Check(err)
	t.Cleanup(func() { _ = broker.Close() })

	file := s.Do(0, "config new -c - --name "+s.Name+" --dsn "+s.DSN+" --brokers "+broker.ListenerAddr("LOGIN"))
	file = regexp.MustCompile(`(?m)^( *)# ( *\w+:( |$))`).ReplaceAllString(file, "$1$2")
	file = strings.NewReplacer("ca.pem", ca.File(t), "127.0.0.1:9400", "${SITE_ADMIN}").Replace(file)
	s.Check(os.WriteFile(s.Path, []byte(file), 0o600))
	s.Env = append(s.Env, "KAFKA_PASSWORD="+password)

	s.Do(0, "init")
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('no topic', 'bad', 't', '1'), ('order', 'good', 't', '1')")
	bridge := s.Run()
	bridge.AwaitOutput(`"partitions":6`)
	s.AwaitDo(0, "find --key good", ": delivered")
	s.AwaitDo(0, "status", "1 open", "pruned")
	bridge.Stop()
	s.Do(0, "drop --yes")
}
