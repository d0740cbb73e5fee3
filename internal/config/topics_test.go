package config

import (
	"strings"
	"testing"
)

func TestEachBrokerHasItsTopicNames(t *testing.T) {
	sinks := map[string]Sink{"kafka": {}, "nats": {NATS: NATS{URL: "set"}}, "rabbitmq": {RabbitMQ: RabbitMQ{URL: "set"}}}
	for name, legal := range map[string]string{
		"order.42":        "kafka nats rabbitmq",
		"ada@example.com": "nats rabbitmq", "urn:shop:42": "nats rabbitmq", "tenant/7": "nats rabbitmq", "müller": "nats rabbitmq",
		"Shop.Contracts:OrderPlaced": "nats rabbitmq",
		"order line":                 "rabbitmq", "a.*": "rabbitmq", "a.>": "rabbitmq", "$KV.b.k": "rabbitmq", "__walferry.d": "rabbitmq", "_INBOX.x": "kafka rabbitmq",
		strings.Repeat("é", 128): "nats", strings.Repeat("x", 1025): "",
		"": "", "a\r\nb": "", "\xff": "", "\u009b": "",
	} {
		for key, sink := range sinks {
			if why := IllegalTopic(sink, name); (why == "") != strings.Contains(legal, key) {
				t.Errorf("%.30q with %s: got %q, want it legal only with %q", name, key, why, legal)
			}
		}
	}
}
