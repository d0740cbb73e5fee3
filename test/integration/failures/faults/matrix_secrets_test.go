//go:build faults

package faults

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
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
		FormatArgs: []string{"--add-scram", "SCRAM-SHA-512=[name=walferry,password=" + world.SecretPassword + "]"},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = broker.Close() })
	w := world.New(f.T, world.Newest(f.T), world.On(broker.Addr()))
	l := f.load(w)
	file := certs.SecretFile(f.T, world.SecretPassword)
	o := w.Options("", zerolog.InfoLevel)
	o.Kafka = world.KafkaConfig(f.T, broker.ListenerAddr("SCRAM"), fmt.Sprintf("sasl: {mechanism: SCRAM-SHA-512, username: walferry, password_file: %q}", file))
	brokers := netfault.NewProxy(f.T, broker.ListenerAddr("SCRAM"))
	o.Dial = brokers.Dial
	r := w.Start(o)
	r.AwaitState(monitor.Streaming)
	l.More(100)
	altered, err := adminOf(f.T, broker.Addr()).AlterUserSCRAMs(f.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "walferry", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: world.WrongPassword}})
	if err := errors.Join(err, altered.Error()); err != nil {
		f.Fatal(err)
	}
	brokers.Reset()
	world.Await(f.T, "the old password to be refused", func() error {
		if !strings.Contains(r.Log.String(), "SASL_AUTHENTICATION_FAILED") {
			return errors.New(r.Bridge.Status().Reason)
		}
		return nil
	})
	l.More(100)
	changed := time.Now()
	world.ReplacePassword(f.T, file, world.WrongPassword)
	f.recovered(w, changed, w.Postgres().InsertLSN())
	f.verify(l)
	r.Drain()
	r.KeepsSecrets()
}
