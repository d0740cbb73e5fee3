package main

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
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

func bridgeOptions(cfg *config.Config, scr *screen) bridge.Options {
	log := zerolog.New(zerolog.ConsoleWriter{Out: scr, NoColor: !scr.live, PartsExclude: []string{zerolog.TimestampFieldName}})
	return bridge.Options{
		Settings: database.SettingsOf(cfg, cfg.Databases[0], log.Level(zerolog.WarnLevel)),
		Metrics:  bridge.NewMetrics(prometheus.NewRegistry(), version, commit),
	}
}
