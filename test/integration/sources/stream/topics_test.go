package stream

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

// topics returns the names of the world's topics.
func topics(w *world.World) []string {
	w.T.Helper()
	all, err := w.Kafka().Admin().ListTopics(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	return slices.DeleteFunc(all.Names(), func(name string) bool { return !strings.HasPrefix(name, w.Prefix+".") })
}

func TestTopicsThatMayNotBeCreated(t *testing.T) {
	w := world.New(t, world.Newest(t), nil)
	w.Cfg.Kafka.Topics.Create = false // from now on: init has created that of the checkpoints
	want := w.Order("k", "1")
	written := w.Postgres().InsertLSN()
	topic := w.Prefix + ".order"
	for range 2 {
		w.MustStop(bridge.Fatal, topic, "kafka.topics.create is false", "kafka-topics.sh --bootstrap-server", "--create --topic "+topic)
		w.Postgres().MustNotReach(written)
	}
	if names := topics(w); len(names) != 0 {
		t.Fatalf("topics %q were created", names)
	}
	if _, err := w.Kafka().Admin().CreateTopic(t.Context(), 3, 1, nil, topic); err != nil {
		t.Fatal(err)
	}
	w.DrainAll()
	w.MustPublish("order", want)
}

// Without checkpoints, nothing stores the ID of a topic. Creating it again would cover up the loss of its events.
func TestDeletedTopicIsNotCreatedAgain(t *testing.T) {
	for _, session := range []string{"same session", "next session"} {
		t.Run(session, func(t *testing.T) {
			w := world.New(t, world.Newest(t), nil)
			w.Cfg.Checkpoint.Topic = ""
			r := w.Run("")
			r.AwaitState(monitor.Streaming)
			w.Order("k", "1")
			w.AwaitCaughtUp()
			topic := w.Prefix + ".order"
			if _, err := w.Kafka().Admin().DeleteTopic(t.Context(), topic); err != nil {
				t.Fatal(err)
			}
			if session == "next session" {
				w.Exec("SELECT pg_cancel_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1", w.Prefix)
				w.AwaitCaughtUp()
			}
			want := w.Order("k", "2")
			written := w.Postgres().InsertLSN()
			r.MustStop(bridge.Fatal, topic, "--create --topic", "find out who deleted it")
			w.Postgres().MustNotReach(written)
			if names := topics(w); len(names) != 0 {
				t.Errorf("topics %q were created again", names)
			}
			// Somebody has looked into it and starts it again.
			w.DrainAll()
			w.MustPublish("order", want)
		})
	}
}

// A bridge outlives brokers that are away for as long as it takes, and says so.
func TestKafkaIsUnreachable(t *testing.T) {
	world.Parallel(t)
	gate := newGate(t, world.SharedKafka()[0])
	w := world.New(t, world.Newest(t), nil)
	w.Cfg.Kafka.Brokers = []string{"127.0.0.1:1", gate.Addr().String()} // nobody listens on port 1
	want := w.Order("k", "1")
	written := w.Postgres().InsertLSN()
	r := w.Run("")
	r.AwaitState(monitor.Waiting)
	s := r.Bridge.Status()
	if s.Ready || s.Role != "none" || !strings.Contains(s.Reason, "connect to Kafka") {
		t.Errorf("status %+v, want not ready because of Kafka", s)
	}
	first := s.LastErrorAt
	world.Await(t, "another attempt", func() error {
		if s := r.Bridge.Status(); !s.LastErrorAt.After(first) {
			return io.EOF
		}
		return nil
	})
	w.Postgres().MustNotReach(written)
	gate.open.Store(true)
	r.AwaitState(monitor.Streaming)
	w.AwaitCaughtUp()
	world.Await(t, "readiness", func() error { // a long outage is a stall, which ends with the guard's next sample of the slot
		if s := r.Bridge.Status(); !s.Ready || s.Role != "leader" || s.Reason != "" {
			return fmt.Errorf("ready: %t, role: %s, has a reason: %t", s.Ready, s.Role, s.Reason != "")
		}
		return nil
	})
	r.Drain()
	w.Cfg.Kafka.Brokers = world.SharedKafka()
	w.MustPublish("order", want)
}

// gate is an address that hangs up on everybody until it is open, and then leads to another.
type gate struct {
	net.Listener
	open atomic.Bool
}

func newGate(t *testing.T, to string) *gate {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &gate{Listener: l}
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(func() {
		cancel()
		_ = l.Close()
	})
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if g.open.Load() {
				go forward(ctx, conn, to)
			} else {
				_ = conn.Close()
			}
		}
	}()
	return g
}

// forward copies between a connection and an address until either ends.
func forward(ctx context.Context, conn net.Conn, to string) {
	defer conn.Close()
	other, err := (&net.Dialer{}).DialContext(ctx, "tcp", to)
	if err != nil {
		return
	}
	defer other.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	go func() {
		_, _ = io.Copy(other, conn)
		_ = other.Close()
	}()
	_, _ = io.Copy(conn, other)
}
