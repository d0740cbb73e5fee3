// Package walferry is the root of walferry, a bridge that publishes the events
// in a Postgres outbox to Kafka and other brokers.
//
// A service writes an event into an outbox table, in the same transaction as the
// change that it reports. walferry reads that insert from a replication slot,
// and publishes it. It confirms the position to Postgres only after the broker
// has acknowledged the event, so a crash loses none.
//
// Most users run the command in cmd/walferry, and import nothing. These modules
// help a service in Go, and do not depend on the bridge:
//
//   - [github.com/walferry/walferry/outbox] writes events.
//   - [github.com/walferry/walferry/consume] reads them from a broker.
//   - [github.com/walferry/walferry/inbox] handles each of them only once.
//   - [github.com/walferry/walferry/saga] coordinates steps in several services.
//
// This module has no Go API: its packages may change with each release.
// To change walferry itself, begin with DESIGN.md.
//
// This package has only the example configuration.
package walferry

import _ "embed"

// ExampleConfig is walferry.example.yaml: every key with its default, and what it does.
//
//go:embed walferry.example.yaml
var ExampleConfig string
