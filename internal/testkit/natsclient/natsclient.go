// Package natsclient connects tests to NATS. The client's default deadlines are 2 and 5 seconds, which a busy machine can exceed.
package natsclient

import (
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/site"
)

// Connect returns a client that waits as long as site.Await does, and is closed when the test ends.
func Connect(t testing.TB, url string, opts ...nats.Option) jetstream.JetStream {
	t.Helper()
	conn, err := nats.Connect(url, append([]nats.Option{nats.Timeout(site.Patience)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(site.Patience))
	if err != nil {
		t.Fatal(err)
	}
	return js
}
