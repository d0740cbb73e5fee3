//go:build faults

package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// changePassword changes the password of a bridge that runs and cuts its connections. The file follows late: until then the brokers
// refuse the old one.
func changePassword(f *faultRun) {
	broker, err := servers.Kafka(context.Background(), servers.KafkaOptions{
		Listeners: map[string]string{"SCRAM": "SASL_PLAINTEXT"},
		Properties: map[string]string{
			"listener.name.scram.sasl.enabled.mechanisms":        "SCRAM-SHA-512",
			"listener.name.scram.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
		},
		FormatArgs: []string{"--add-scram", "SCRAM-SHA-512=[name=walferry,password=" + secretPassword + "]"},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = broker.Close() })
	w := newWorld(f.T, newest(f.T), on(broker.Addr()))
	l := f.load(w)
	file := secretFile(f.T, secretPassword)
	o := w.options("", zerolog.InfoLevel)
	o.Kafka = kafkaConfig(f.T, broker.ListenerAddr("SCRAM"), fmt.Sprintf("sasl: {mechanism: SCRAM-SHA-512, username: walferry, password_file: %q}", file))
	brokers := newProxy(f.T, broker.ListenerAddr("SCRAM"))
	o.Dial = brokers.dial
	r := w.start(o)
	r.awaitState(bridge.Streaming)
	l.more(100)
	altered, err := f.adminOf(broker.Addr()).AlterUserSCRAMs(f.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "walferry", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: wrongPassword}})
	if err := errors.Join(err, altered.Error()); err != nil {
		f.Fatal(err)
	}
	brokers.reset()
	await(f.T, "the old password to be refused", func() error {
		if !strings.Contains(r.log.String(), "SASL_AUTHENTICATION_FAILED") {
			return errors.New(r.bridge.Status().Reason)
		}
		return nil
	})
	l.more(100)
	changed := time.Now()
	write(f.T, file, wrongPassword)
	f.recovered(w, changed, w.insertLSN())
	f.verify(l)
	r.drain()
	r.keepsSecrets()
}
