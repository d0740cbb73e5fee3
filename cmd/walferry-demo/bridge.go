package main

import (
	"fmt"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/testkit/receiver"
)

// The parts of what somebody would write into walferry.yaml: a source, and a broker.
const (
	walConfig = `
databases:
  - name: demo
    dsn: ${DSN}
    slot: ${SLOT}
    publication: ${PUBLICATION}
    retain: {max_age: 24h, max_bytes: "${RETAIN}"}
    outbox:
      - table: ${SCHEMA}.outbox
        topic: ${TOPICS}.{aggregatetype}
        headers: {type: type}
    messages:
      prefix: ${PREFIX}
      topic: ${TOPICS}.{aggregatetype}
      headers: {type: type}
`
	pollConfig = `
databases:
  - name: ${SLOT}
    dsn: ${DSN}
    source: poll
    outbox:
      - table: ${SCHEMA}.outbox
        topic: ${TOPICS}.{aggregatetype}
        headers: {type: type}
`
	kafkaConfig = `
kafka:
  brokers: ${BROKERS}
checkpoint:
  topic: ${TOPICS}-checkpoints
`
	otherConfig = `
sink:
  %s:
    url: ${URL}
`
	sqsConfig = `
sink:
  sqs:
    - {url: "%s", topics: ['%s*']}
    - {url: "${URL}"}
`
)

func (p *place) config() (*config.Config, error) {
	values := map[string]string{
		"DSN": p.dsn, "SLOT": p.slot, "PUBLICATION": p.publication, "SCHEMA": p.schema, "URL": p.url,
		"TOPICS": p.topics, "PREFIX": p.prefix, "BROKERS": strings.Join(p.brokers, ","),
		"RETAIN": fmt.Sprint(1+p.events/250_000, "GiB"), // the replay needs the WAL of the whole run
	}
	source, broker := walConfig, kafkaConfig
	if p.polls() {
		source = pollConfig
	}
	if p.url != "" {
		broker = fmt.Sprintf(otherConfig, p.sink)
	}
	if p.sink == webhook {
		broker += fmt.Sprintf("    secret: %s\n    topics: ['*', '%s*']\n", receiver.Secret, replayPrefix)
	}
	if p.sink == sqs {
		broker = fmt.Sprintf(sqsConfig, p.queues[replayPrefix+p.topic()].URL, replayPrefix)
	}
	return config.Parse("the demo's configuration", []byte(source+broker), func(name string) (string, bool) {
		value, ok := values[name]
		return value, ok
	})
}

func bridgeOptions(cfg *config.Config, scr *screen) bridge.Options {
	log := zerolog.New(zerolog.ConsoleWriter{Out: scr, NoColor: !scr.live, PartsExclude: []string{zerolog.TimestampFieldName}})
	return bridge.Options{
		Settings: database.SettingsOf(cfg, cfg.Databases[0], log.Level(zerolog.WarnLevel)),
		Metrics:  bridge.NewMetrics(prometheus.NewRegistry(), version, commit),
	}
}
