//go:build rabbitmq

package addresses

import (
	"net/url"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestRabbitMQ(t *testing.T) { tryList(t, site.WAL, brokers.RabbitMQ, ofBroker, ",", 1) }

// The server of test/integration/destinations/rabbitmq has the port with TLS.
func TestFirstContactWithRabbitMQ(t *testing.T) {
	t.Parallel()
	right, err := url.Parse(brokers.RabbitMQ(site.New(t)).Address())
	if err != nil {
		t.Fatal(err)
	}
	file := func(old, changed string) string {
		return fileWith("$DSN", "sink: {rabbitmq: {url: '"+strings.Replace(right.String(), old, changed, 1)+"'}}")
	}
	tryMistakes(t, site.New, file("", ""), nil, []mistake{
		{"needless TLS", file("amqp:", "amqps:"), "amqp:// in sink.rabbitmq.url", fatal},
		{"wrong login", file(right.User.String(), "nobody:s3cret"), "password in sink.rabbitmq.url", fatal},
		{"closed port", file(right.Host, servers.HeldAddr(t)), "port in sink.rabbitmq.url", retry},
		{"port of HTTP", file(right.Host, webAddr(t)), "port in sink.rabbitmq.url", retry},
	})
}
