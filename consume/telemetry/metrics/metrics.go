// Package metrics is [prommetrics] for the package [consume]. It links the client of Kafka.
package metrics

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/telemetry/prommetrics"
)

// Metrics is a prometheus.Collector for any number of groups. Create one with [New].
type Metrics struct{ all *prommetrics.Metrics }

// New returns Metrics that are not registered yet.
func New() *Metrics { return &Metrics{prommetrics.New()} }

// Hooks returns what feeds the counters and the histogram, for consume.Config.Hooks.
func (m *Metrics) Hooks() consume.Hooks {
	h := m.all.Hooks()
	// The histogram needs only the topic, so the records are not converted.
	call := func(ctx context.Context, group string, records []*kgo.Record) (context.Context, func(error)) {
		return h.Call(ctx, subscribe.Call{Group: group, Messages: []event.Message{{Topic: records[0].Topic}}})
	}
	return consume.Hooks{Call: call, Result: h.Result, Rebalance: h.Rebalance}
}

// Watch adds the gauges of a consumer. It replaces an earlier one of the same group.
func (m *Metrics) Watch(group string, c *consume.Consumer) { m.all.Watch(group, c) }

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(to chan<- *prometheus.Desc) { m.all.Describe(to) }

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(to chan<- prometheus.Metric) { m.all.Collect(to) }
