//go:build rabbitmq

package servers_test

import (
	"net"
	"path"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

func TestRabbitMQKeepsItsDataOverAKill(t *testing.T) {
	r, err := servers.RabbitMQ(t.Context(), servers.RabbitOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	url, err := r.VHost(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := r.Eval(t.Context(), `true = rabbit_vhost:exists(<<"`+path.Base(url)+`">>)`); err != nil {
		t.Error(err)
	}
	if err := r.Eval(t.Context(), `true = rabbit_vhost:exists(<<"other">>)`); err == nil || !strings.Contains(err.Error(), "badmatch") {
		t.Errorf("an expression that fails returns %v", err)
	}
	if err := r.Stop(); err != nil {
		t.Fatal(err)
	}
	if conn, err := net.Dial("tcp", r.Addr()); err == nil {
		conn.Close()
		t.Error("the server listens after Stop")
	}
}
