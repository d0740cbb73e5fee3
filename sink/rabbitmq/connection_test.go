package rabbitmq

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/sink"
)

// open opens a sink for a server that does only this with each client, as a load balancer without a node may.
func open(ctx context.Context, t *testing.T, serve func(net.Conn)) error {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			serve(conn)
		}
	}()
	_, err = Broker{Config: config.RabbitMQ{URL: config.Secret("amqp://" + listener.Addr().String())}}.Open(ctx, broker.Config{})
	return err
}

func TestAServerThatHangsUpIsTriedAgain(t *testing.T) {
	for range 200 { // either a read or a write notices it first
		err := open(t.Context(), t, func(conn net.Conn) { conn.Close() })
		if class, _, _ := (Broker{}).Classify(err); class != sink.Retry {
			t.Fatalf("got the class %q for %v, want retry", class, err)
		}
	}
}

func TestALoginEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := open(ctx, t, func(conn net.Conn) {
		defer conn.Close()
		_, _ = conn.Read(make([]byte, 8))
		cancel()
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		_, _ = conn.Read(make([]byte, 1))
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error of the context", err)
	}
}
